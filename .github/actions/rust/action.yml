name: Install Rust
description: Installs the oldest supported Rust, and makes it the default toolchain.

runs:
  using: composite
  steps:
    - shell: bash
      run: |
        rustup toolchain install 1.100.1 --profile minimal --component clippy,rustfmt --no-self-update
        rustup default 1.100.1
