name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call: # release.yml publishes this workflow's artifacts

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # The README's test command as a new user runs it, without root.
  short:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
      - run: ./scripts/test.sh

  # Runs on Debian, whose packages the script installs. Privileged for strace, FUSE, network namespaces and Docker.
  integration:
    name: ${{ github.event_name == 'pull_request' && 'integration' || 'all' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: python:3.14-bookworm
      options: --privileged --init --sysctl net.ipv6.conf.all.disable_ipv6=0
      volumes:
        - /tmp # the tests' own Docker engine cannot keep its layers on the container's overlay
        - /lib/modules:/lib/modules:ro
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the tests build earlier releases from the history
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE" # the runner's user owns the checkout
      - uses: mamba-org/setup-micromamba@v2 # the script installs Kubernetes and Redis 7.4 with it
        with:
          init-shell: none
      - uses: actions/setup-node@v6
        with:
          node-version-file: .node-version
      - run: ./scripts/nest-cgroups.sh
      - if: github.event_name == 'pull_request'
        run: ./scripts/test.sh --integration-only
      - if: github.event_name != 'pull_request'
        run: ./scripts/test.sh --all --no-skips

  server-wheels:
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    steps:
      - uses: actions/checkout@v5
      - run: pipx run 'cibuildwheel>=3,<5' --output-dir wheelhouse
      - uses: actions/upload-artifact@v4
        with:
          name: server-wheels-${{ matrix.runner }}
          path: wheelhouse/*.whl

  client-wheel:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
      - run: pip install build wheel && python scripts/release.py build dist
      - uses: actions/upload-artifact@v4
        with:
          name: client-wheel-and-sources
          path: dist/*

  client-installs:
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 10
    strategy:
      matrix:
        runner: [macos-latest, windows-latest]
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
      - run: python -m pip install .
      - run: python -I -c "from fastkv import AsyncClient, connect; import fastkv.client.recipes"
      - run: fastkv --help
