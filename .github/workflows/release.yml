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
      - uses: actions/checkout@v4
      - name: Check that the tag matches Cargo.toml
        if: github.ref_type == 'tag'
        run: packaging/release/version "$GITHUB_REF_NAME"

  programs:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        include:
          # The programs need the glibc of the build system, so they are built on Debian 12 instead of the runner's Ubuntu.
          - { runner: ubuntu-24.04, container: "rust:1.95.0-bookworm" }
          - { runner: ubuntu-24.04-arm, container: "rust:1.95.0-bookworm" }
          - { runner: macos-15, container: "" }
          - { runner: macos-15-intel, container: "" }
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.container }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - name: Install Rust
        if: runner.os == 'macOS'
        run: |
          rustup toolchain install 1.95.0 --profile minimal
          rustup default 1.95.0
      # In a container, git refuses the checkout of another user, so the build cannot look up the commit itself.
      - name: Build
        shell: bash
        run: IPFS_CLUSTER_COMMIT="${GITHUB_SHA:0:8}" cargo build --release --locked
      - run: packaging/release/archive target/release target/dist
      - if: runner.os == 'Linux'
        run: packaging/debian/build target/release target/dist
      - uses: actions/upload-artifact@v4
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
      - uses: actions/checkout@v4
      - run: packaging/release/image target/dist
      - uses: actions/upload-artifact@v4
        with:
          name: part-image-${{ matrix.runner }}
          path: target/dist/
          if-no-files-found: error

  release:
    needs: [programs, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: part-*
          merge-multiple: true
          path: target/dist
      - run: packaging/release/checksums target/dist
      - uses: actions/upload-artifact@v4
        with:
          name: checksums
          path: target/dist/SHA256SUMS
      - name: Create a draft release
        if: github.event_name == 'push'
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes target/dist/*
