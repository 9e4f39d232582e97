# All checks are in .ci/run, so that they are the same on any machine. This file only provides what that script needs.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    strategy:
      fail-fast: false
      matrix:
        part: [root, cluster, race, modules]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The image is Debian with Go, and runs as root. On the runner itself, apt has Chromium only as a snap.
    container:
      image: golang:1.26-bookworm
      # Tests mount loop devices, which appear in the host's /dev, and create network namespaces. --init reaps the processes that they kill.
      options: --privileged --init
      volumes:
        - /dev:/dev
    env:
      GOCACHE: /cache/build # .ci/tool and .ci/lint keep the linters and their findings there too
      GOMODCACHE: /cache/modules
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The install test needs the history.
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - name: Let git read a checkout that another user owns
        run: git config --global --add safe.directory '*'
      - name: Install micromamba, so that the linters need not be built
        uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Reuse the builds of the last run
        uses: actions/cache@v5
        with:
          path: /cache
          key: ${{ matrix.part }}-${{ hashFiles('**/go.sum') }}-${{ github.sha }}
          restore-keys: ${{ matrix.part }}-${{ hashFiles('**/go.sum') }}-
      - run: .ci/run --part ${{ matrix.part }}
      - name: Keep the whole output of failed steps
        if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: logs-${{ matrix.part }}
          path: /tmp/bourse-ci-*.log
