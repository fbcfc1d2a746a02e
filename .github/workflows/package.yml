# Builds the files and the images of a release as artifacts. release.yml publishes them.
name: Package

on:
  workflow_dispatch:
  workflow_call:
    inputs:
      runners:
        description: The runners, as a JSON array
        type: string
        required: true

permissions:
  contents: read

jobs:
  packages:
    strategy:
      fail-fast: false
      matrix:
        runner: ${{ fromJSON(inputs.runners || '["ubuntu-24.04", "ubuntu-24.04-arm"]') }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    # A build on a newer system needs a newer glibc than scripts/release allows.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Install the tools for profile-guided optimization and packaging
        run: |
          apt-get update
          apt-get install -y --no-install-recommends python3 redis-tools rpm
          rustup component add llvm-tools
      - run: scripts/release --image "ghcr.io/$GITHUB_REPOSITORY" --tag "$TAG" target/dist
        env:
          TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
      - run: apt-get install -y ./target/dist/russet_*.deb && russet --version
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ runner.arch }}
          path: target/dist/
          if-no-files-found: error

  image:
    strategy:
      fail-fast: false
      matrix:
        runner: ${{ fromJSON(inputs.runners || '["ubuntu-24.04", "ubuntu-24.04-arm"]') }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - name: Build both images from one compilation
        run: |
          options=(--build-arg "RUSSET_COMMIT=$(git rev-parse HEAD)")
          options+=(--label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY")
          docker build -t russet "${options[@]}" .
          docker build -t russet:drop-in --target drop-in "${options[@]}" .
      - run: docker run --rm russet --version
      - run: docker save --output russet-image.tar russet:latest
      - run: docker run --rm russet:drop-in sh -c 'valkey-server --version && valkey-cli --version'
      - run: docker save --output russet-drop-in-image.tar russet:drop-in
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ runner.arch }}
          path: russet-image.tar
          if-no-files-found: error
      - uses: actions/upload-artifact@v7
        with:
          name: drop-in-image-${{ runner.arch }}
          path: russet-drop-in-image.tar
          if-no-files-found: error
