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

  cross:
    name: ${{ matrix.platform }}
    needs: version
    strategy:
      fail-fast: false
      matrix:
        include:
          - platform: linux-armhf
            target: armv7-unknown-linux-gnueabihf
            packages: gcc-arm-linux-gnueabihf libc6-dev-armhf-cross qemu-user-static
            emulator: qemu-arm-static -L /usr/arm-linux-gnueabihf
          - platform: linux-amd64-musl
            target: x86_64-unknown-linux-musl
            packages: musl-tools
            emulator: env
    runs-on: ubuntu-24.04
    container: rust:1.100.1-bookworm
    timeout-minutes: 90
    env:
      CARGO_TARGET_ARMV7_UNKNOWN_LINUX_GNUEABIHF_LINKER: arm-linux-gnueabihf-gcc
      CC_x86_64_unknown_linux_musl: musl-gcc
    steps:
      - uses: actions/checkout@v6
      - name: Install the compiler and the emulator
        run: |
          apt-get update -qq
          apt-get install -qq -y --no-install-recommends ${{ matrix.packages }}
          rustup target add ${{ matrix.target }}
      - name: Build
        shell: bash
        run: IPFS_CLUSTER_COMMIT="${GITHUB_SHA:0:8}" cargo build --release --locked --target ${{ matrix.target }}
      - run: packaging/release/archive target/${{ matrix.target }}/release target/dist ${{ matrix.platform }} ${{ matrix.emulator }}
      - uses: actions/upload-artifact@v7
        with:
          name: part-programs-${{ matrix.platform }}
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
    needs: [linux, cross, macos, image]
    # If the tests or the build fail on macOS, the release is made without its archive.
    if: ${{ !cancelled() && needs.linux.result == 'success' && needs.cross.result == 'success' && needs.image.result == 'success' }}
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
