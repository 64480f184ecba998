# What takes too long for every commit, and what can break without one. Every job calls targets of the Makefile.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  STRICT_INSTALL: "1" # a test library or binary that cannot be installed is an error, not a reason to skip

jobs:
  make:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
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
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - name: Install micromamba, with which tools/binaries gets the binaries of Kubernetes
        uses: mamba-org/setup-micromamba@v2
      - name: Prepare the runner for the tests of real nodes
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends nftables iproute2 uidmap busybox-static nginx-light containernetworking-plugins podman docker-registry faketime valgrind
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: make ${{ matrix.target }}
