# Publishes the manual with GitHub Pages. In the repository's settings, the source of Pages must be "GitHub Actions".
name: Manual

on:
  push:
    branches: [main]
    paths: ["*.md", "docs/**", "packaging/manual/**", .github/workflows/manual.yml]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: pages

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
      - uses: mamba-org/setup-micromamba@v3.0.0
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
          post-cleanup: none
      - name: Render the manual
        run: |
          package=$(sed -n 's/^MDBOOK=//p' .ci/install)
          micromamba create -qy -p "$RUNNER_TEMP/mdbook" --override-channels -c conda-forge "$package"
          export PATH=$RUNNER_TEMP/mdbook/bin:$PATH
          packaging/manual/build.py target/manual "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_SHA"
      - uses: actions/upload-pages-artifact@v4
        with:
          path: target/manual

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - id: deployment
        uses: actions/deploy-pages@v4
