# Builds the files of a release. A tag also attaches them to a draft release, which a maintainer then publishes.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v6
      - name: Check that the tag matches Cargo.toml
        if: github.ref_type == 'tag'
        run: packaging/release/version "$GITHUB_REF_NAME"

  linux:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The programs need the glibc of the build system, so they are built on Debian 12 instead of the runner's Ubuntu.
    container: rust:1.100.1-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      # In a container, git refuses the checkout of another user, so the build cannot look up the commit itself.
      - name: Build
        shell: bash
        run: IPFS_CLUSTER_COMMIT="${GITHUB_SHA:0:8}" cargo build --release --locked
      - run: packaging/release/archive target/release target/dist
      - run: packaging/debian/build target/release target/dist
      - uses: actions/upload-artifact@v7
        with:
          name: part-programs-${{ matrix.runner }}
          path: target/dist/
          if-no-files-found: error

  armhf:
    needs: version
    runs-on: ubuntu-24.04
    container: rust:1.100.1-bookworm
    timeout-minutes: 90
    env:
      CARGO_TARGET_ARMV7_UNKNOWN_LINUX_GNUEABIHF_LINKER: arm-linux-gnueabihf-gcc
    steps:
      - uses: actions/checkout@v6
      - name: Install the compiler and the emulator
        run: |
          apt-get update -qq
          apt-get install -qq -y --no-install-recommends gcc-arm-linux-gnueabihf libc6-dev-armhf-cross qemu-user-static
          rustup target add armv7-unknown-linux-gnueabihf
      - name: Build
        shell: bash
        run: IPFS_CLUSTER_COMMIT="${GITHUB_SHA:0:8}" cargo build --release --locked --target armv7-unknown-linux-gnueabihf
      - run: packaging/release/archive target/armv7-unknown-linux-gnueabihf/release target/dist linux-armhf qemu-arm-static -L /usr/arm-linux-gnueabihf
      - uses: actions/upload-artifact@v7
        with:
          name: part-programs-armhf
          path: target/dist/
          if-no-files-found: error

  macos:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: tests/run
        env:
          CARGO_PROFILE_DEV_DEBUG: "false"
      - run: cargo build --release --locked
      - run: packaging/release/archive target/release target/dist
      - uses: actions/upload-artifact@v7
        with:
          name: part-programs-${{ matrix.runner }}
          path: target/dist/
          if-no-files-found: error

  image:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - run: packaging/release/image target/dist
      - uses: actions/upload-artifact@v7
        with:
          name: part-image-${{ matrix.runner }}
          path: target/dist/
          if-no-files-found: error

  release:
    needs: [linux, armhf, macos, image]
    # If the tests or the build fail on macOS, the release is made without its archive.
    if: ${{ !cancelled() && needs.linux.result == 'success' && needs.armhf.result == 'success' && needs.image.result == 'success' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v8
        with:
          pattern: part-*
          merge-multiple: true
          path: target/dist
      - run: packaging/release/checksums target/dist
      - uses: actions/upload-artifact@v7
        with:
          name: checksums
          path: target/dist/SHA256SUMS
      - name: Create a draft release
        if: github.event_name == 'push'
        env:
          GH_TOKEN: ${{ github.token }}
        # The notes are the first section of the changelog. On the page of a release, links must be absolute.
        run: |
          awk '/^## / { sections++; next } sections == 1' CHANGELOG.md |
            sed "s|](docs/|]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/docs/|g" >"$RUNNER_TEMP/notes.md"
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file "$RUNNER_TEMP/notes.md" target/dist/*
