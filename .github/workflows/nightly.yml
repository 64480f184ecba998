# What takes too long for every commit, and what can break without one. Every job gives targets of the Makefile to .ci/run.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  make:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
    # .ci/run needs root on Debian 12, and the tests of real nodes create namespaces and mounts.
    container:
      image: python:3.11-bookworm
      options: --privileged --init
    env:
      PYTHON: python3 # the image's Python, instead of Debian's
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        target:
          - slow
          - third-party
          - repeat
          - test-fast
          - test-core
          - sim
          - torture
          - differential
          - dist VERSIONS=newest EXTRAS=plots,dask,explain
          - dist VERSIONS=lowest EXTRAS=plots,dask,explain
          - constraints test integration # the tests with the newest versions
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - name: Install micromamba, with which tools/binaries gets the binaries of Kubernetes
        uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE" # it belongs to the runner's user
      - name: Allow ordinary users to create user namespaces, or the tests of real nodes skip those cases
        run: echo 0 >/proc/sys/kernel/apparmor_restrict_unprivileged_userns
      - run: .ci/run ${{ matrix.target }}
