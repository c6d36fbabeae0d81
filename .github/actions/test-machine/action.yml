name: Prepare the machine for the tests
description: Installs fixed versions of the tools that the end-to-end tests need on an Ubuntu runner.

runs:
  using: composite
  steps:
    # A runner guarantees only 14 GB, and some jobs make both a debug and a release build.
    - name: Free disk space
      shell: bash
      run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
    # Some tests run as root and then enter a user namespace or become another user. They can then reach the programs
    # only through directories that everyone may search.
    - name: Let other users reach the checkout
      shell: bash
      run: chmod o+x "$HOME"
    - uses: ./.github/actions/rust
    - uses: actions/setup-go@v6
      with:
        go-version: 1.27.5
        cache-dependency-path: tests/interop/go.sum
    - uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    - uses: actions/setup-node@v6
      with:
        node-version: 26.15.1
    # Its ZipInputStream checks our ZIP files.
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: "25"
    # .ci/run uses it to install cargo-nextest, Helm, Kubo and SeaweedFS.
    - uses: mamba-org/setup-micromamba@v3.0.0
      with:
        micromamba-version: 2.9.0-0
        init-shell: none
        post-cleanup: none
    # .ci/run also needs current package lists to download Caddy, and only root can update them.
    - name: Install the network tools and shells
      shell: bash
      run: |
        sudo apt-get update -qq
        sudo apt-get install -qq -y --no-install-recommends iproute2 nftables zsh fish
