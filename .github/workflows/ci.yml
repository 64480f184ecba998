# .ci/run installs what the tests need and decides what runs, so a failure can be reproduced with the same command.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ${{ matrix.runner }}
    # .ci/run needs root on Debian, and the tests of real nodes create namespaces and mounts. Debian 13 has the glibc for orjson's wheel.
    container:
      image: python:3.15-trixie
      options: --privileged --init
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include:
          - {runner: ubuntu-24.04}
          - {runner: ubuntu-24.04-arm, targets: test}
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
      - run: .ci/run ${{ matrix.targets }}

  # macOS has neither Debian's packages nor namespaces, so it must skip tests. It runs the README's command as a user does.
  macos:
    runs-on: macos-15
    timeout-minutes: 45
    env:
      STRICT_INSTALL: "1" # a test library or binary that cannot be installed is an error, not a reason to skip
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - run: make test
