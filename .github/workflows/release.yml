name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  # The projects of `diwan new` depend on this repository.
  DIWAN_REPOSITORY: ${{ github.server_url }}/${{ github.repository }}

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    container:
      image: rust:1.100-bookworm
      # The tests create mount and network namespaces, and leave orphans for an init process to reap.
      options: --privileged --init
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - name: Check that the tag matches the version and the changelog
        run: |
          version=${GITHUB_REF_NAME#v}
          grep -Fx "version = \"$version\"" Cargo.toml
          grep -E "^## \[$version\] - [0-9]{4}-" CHANGELOG.md
      # The third-party clients and servers are tested only on amd64.
      - if: matrix.architecture == 'amd64'
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - if: matrix.architecture == 'amd64'
        run: .ci/run interop
      - run: deploy/release --out artifacts
      - run: ARTIFACTS=artifacts interop/check-install
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.architecture }}
          path: artifacts/

  build-macos:
    runs-on: macos-15
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - name: Build the tarball with the GNU tools
        run: |
          brew install bash coreutils gnu-tar
          brew=$(brew --prefix)
          export PATH=$brew/opt/coreutils/libexec/gnubin:$brew/opt/gnu-tar/libexec/gnubin:$PATH
          "$brew/bin/bash" deploy/release --out artifacts
      - name: Run the demo from the tarball
        run: |
          tar -xzf artifacts/diwan-*.tar.gz -C "$RUNNER_TEMP" --strip-components 1
          "$RUNNER_TEMP/bin/diwan" demo --data "$RUNNER_TEMP/demo"
      - uses: actions/upload-artifact@v4
        with:
          name: macos
          path: artifacts/

  publish:
    needs: [test, build, build-macos]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          path: platforms/
      - name: Collect the artifacts of all platforms
        run: |
          mkdir artifacts
          mv platforms/*/diwan* artifacts/
          cat platforms/*/SHA256SUMS >artifacts/SHA256SUMS
          cd artifacts && sha256sum --check --strict SHA256SUMS
      - name: Publish the image for both architectures under one tag
        env:
          IMAGE_REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER || github.actor }}
          REGISTRY_TOKEN: ${{ secrets.REGISTRY_TOKEN || github.token }}
        run: |
          : "${IMAGE_REPOSITORY:?set this variable of the repository to REGISTRY/OWNER/diwan}"
          skopeo login "${IMAGE_REPOSITORY%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_TOKEN"
          deploy/publish-image "$IMAGE_REPOSITORY:${GITHUB_REF_NAME#v}" artifacts/*.oci.tar
      - name: Publish the artifacts with this version's section of the changelog
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          awk -v heading="## [${GITHUB_REF_NAME#v}]" '/^## / { on = index($0, heading) == 1; next } on' CHANGELOG.md >notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file notes.md artifacts/*
