name: Test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    # Advisories appear without a commit.
    - cron: "17 4 * * 1"
  workflow_call:
    inputs:
      runners:
        description: The runners of the basic tier, as a JSON array
        type: string
        required: true

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  basic:
    strategy:
      fail-fast: false
      matrix:
        runner: ${{ fromJSON(inputs.runners || '["ubuntu-24.04", "ubuntu-24.04-arm", "macos-15"]') }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: scripts/test
      # The extended tier runs these tests with debug assertions, but only on x86-64.
      - run: scripts/test --checked

  extended:
    strategy:
      fail-fast: false
      matrix:
        tier: [extended, long]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # These tiers install Debian packages, and create network namespaces as root.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - name: Install Python 3.12, which the package of Redis 8.10 needs
        run: |
          micromamba create -q -y -p /opt/python3.12 -c conda-forge python=3.12
          ln -s /opt/python3.12/bin/python3.12 /usr/local/bin/python3.12
      - run: scripts/test --${{ matrix.tier }}

  site:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: scripts/build-site
      - uses: actions/upload-pages-artifact@v5
        with:
          path: target/site
          retention-days: 30

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo install --locked cargo-deny@0.19.0
      - run: scripts/check-dependencies --advisories
