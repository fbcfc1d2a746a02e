# Tests, builds and publishes a tag. docs/internals/releasing.md lists the settings that the repository needs.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml
    with:
      runners: '["ubuntu-24.04"]'

  test-arm:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v7
      - run: scripts/test

  build:
    needs: test
    uses: ./.github/workflows/package.yml
    with:
      runners: '["ubuntu-24.04"]'

  build-arm:
    needs: test-arm
    uses: ./.github/workflows/package.yml
    with:
      runners: '["ubuntu-24.04-arm"]'

  publish:
    needs: [build, build-arm]
    # After a failure on Arm, the release has only x86-64.
    if: ${{ !cancelled() && needs.build.result == 'success' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      attestations: write
      contents: write
      id-token: write
      packages: write
    env:
      ARCHITECTURES: ${{ needs.build-arm.result == 'success' && 'X64 ARM64' || 'X64' }}
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          path: artifacts
      - run: scripts/ci/publish collect
      - run: scripts/ci/publish push
        id: push
      - uses: actions/attest-build-provenance@v4
        with:
          subject-path: dist/*
      - uses: actions/attest-build-provenance@v4
        with:
          subject-name: ${{ steps.push.outputs.repository }}
          subject-digest: ${{ steps.push.outputs.image }}
          push-to-registry: true
          create-storage-record: false
      - uses: actions/attest-build-provenance@v4
        with:
          subject-name: ${{ steps.push.outputs.repository }}
          subject-digest: ${{ steps.push.outputs.drop-in-image }}
          push-to-registry: true
          create-storage-record: false
      - run: scripts/ci/publish release

  site:
    needs: publish
    # A pre-release does not replace the manual.
    if: ${{ !cancelled() && needs.publish.result == 'success' && !contains(github.ref_name, '-') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      id-token: write
      pages: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      # test.yml has built and uploaded the site.
      - uses: actions/deploy-pages@v5
        id: deploy
