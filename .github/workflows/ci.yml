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
    # .ci/run needs root on Debian 12, and the tests of real nodes create namespaces and mounts.
    container:
      image: python:${{ matrix.python }}-bookworm
      options: --privileged --init
    env:
      PYTHON: python3 # the image's Python, instead of Debian's
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04]
        python: ["3.11", "3.12", "3.13", "3.14", "3.15"]
        include:
          - {runner: ubuntu-24.04-arm, python: "3.13", targets: test}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 20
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
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: make test
