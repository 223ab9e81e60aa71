# Builds the archives, wheels and container image of a tag, and attaches the files to a draft release. This workflow passes
# actionlint, but has not run on GitHub yet, and anthill has never been built on macOS or arm64.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  programs:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - name: Install Rust
        run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - name: Install the GNU tools that the script needs
        if: runner.os == 'macOS'
        run: |
          brew install bash coreutils gnu-tar
          printf '%s\n' "$(brew --prefix)"/{bin,opt/coreutils/libexec/gnubin,opt/gnu-tar/libexec/gnubin} >>"$GITHUB_PATH"
      - run: bash .ci/release
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: |
            target/dist/*.whl
            target/dist/*.tar.gz
          if-no-files-found: error

  images:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, architecture: amd64 }
          - { runner: ubuntu-24.04-arm, architecture: arm64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Build, try and push the image
        env:
          ARCHITECTURE: ${{ matrix.architecture }}
          TOKEN: ${{ github.token }}
        run: |
          image="ghcr.io/${GITHUB_REPOSITORY,,}:$GITHUB_REF_NAME-$ARCHITECTURE"
          docker build --tag "$image" --build-arg PROFILE=dist --build-arg "ANTHILL_COMMIT=$GITHUB_SHA" --file config/container/Dockerfile .
          docker run --rm "$image" --version
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          docker push "$image"

  publish:
    needs: [programs, images]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: built
      - name: Join the images under one tag
        run: |
          image="ghcr.io/${GITHUB_REPOSITORY,,}:$GITHUB_REF_NAME"
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          echo "Container image: $image@$(docker buildx imagetools inspect "$image" --format '{{json .Manifest}}' | jq -r .digest)" >notes.md
      - name: Draft the release
        run: |
          mkdir files
          # Every platform builds the same wheel of the SDK.
          for platform in built/*; do cp "$platform"/* files; done
          (cd files && sha256sum -- *.whl *.tar.gz >SHA256SUMS)
          gh release create "$GITHUB_REF_NAME" files/* --repo "$GITHUB_REPOSITORY" --draft --verify-tag --notes-file notes.md
