# Runs `.ci/run` on every push and pull request. This workflow passes actionlint, but has not run on GitHub yet.
name: CI

on:
  push:
    branches: ["**"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.100.1-bookworm
      # The tests create network namespaces and loop devices, and need an init process to reap orphans.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Prepare the container
        run: |
          apt-get update --quiet=2
          apt-get install --quiet=2 --yes --no-install-recommends python3-venv
          git config --global --add safe.directory "$PWD"
      - run: bash .ci/run
