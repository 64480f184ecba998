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
    # .ci/run needs root on Debian, and the tests of real nodes create namespaces and mounts. Debian 13 has the glibc for orjson's wheel.
    container:
      image: python:3.15-trixie
      options: --privileged --init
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
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Install micromamba, for Python 3.14 and the binaries of Kubernetes
        uses: mamba-org/setup-micromamba@v3
      - name: Install Python 3.14, for the peers that have no build for 3.15
        run: |
          micromamba create --yes --quiet --prefix /opt/python3.14 --override-channels -c conda-forge python=3.14
          ln -s /opt/python3.14/bin/python3.14 /usr/local/bin
      - name: Add the packages of Debian 12, from which .ci/run takes kubectl 1.20
        run: echo 'deb http://deb.debian.org/debian bookworm main' >/etc/apt/sources.list.d/bookworm.list
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE" # it belongs to the runner's user
      - name: Allow ordinary users to create user namespaces, or the tests of real nodes skip those cases
        run: echo 0 >/proc/sys/kernel/apparmor_restrict_unprivileged_userns
      - run: .ci/run ${{ matrix.target }}
