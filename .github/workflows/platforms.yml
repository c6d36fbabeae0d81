# Checks the platforms that CI does not run on. tests/platforms/README.md describes the checks.
name: Platforms

on:
  schedule:
    - cron: "47 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_PROFILE_DEV_DEBUG: "false"

jobs:
  linux:
    name: ${{ matrix.platform }}
    runs-on: ubuntu-24.04
    container: rust:1.100.1-bookworm
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        include:
          - platform: arm64
            target: aarch64-unknown-linux-gnu
            packages: gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user-static qemu-system-arm cpio
          - platform: armhf
            target: armv7-unknown-linux-gnueabihf
            packages: gcc-arm-linux-gnueabihf libc6-dev-armhf-cross qemu-user-static
          - platform: musl
            target: x86_64-unknown-linux-musl
            packages: musl-tools
    steps:
      - uses: actions/checkout@v6
      - name: Install the compiler and the emulator
        run: |
          dpkg --add-architecture arm64
          apt-get update -qq
          apt-get install -qq -y --no-install-recommends ${{ matrix.packages }}
          rustup target add ${{ matrix.target }}
          rustup component add rustfmt
      - name: Unpack a kernel with pages of 16 KiB
        if: matrix.platform == 'arm64'
        shell: bash
        run: |
          mkdir /tmp/guest && cd /tmp/guest
          kernel=$(apt-cache search --names-only '^linux-image-.*-arm64-16k-unsigned$' | cut -d ' ' -f 1 | sort -V | tail -n 1)
          apt-get download -qq "$kernel:arm64" busybox-static:arm64
          for package in ./*.deb; do dpkg-deb --extract "$package" .; done
          echo "KERNEL_16K=$(echo /tmp/guest/boot/vmlinuz-*)" >>"$GITHUB_ENV"
          echo "BUSYBOX_ARM64=/tmp/guest/bin/busybox" >>"$GITHUB_ENV"
      - run: tests/platforms/run ${{ matrix.platform }}

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: cargo check --locked --workspace --all-targets
