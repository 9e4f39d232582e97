# Runs what is too costly for CI, each area on a machine of its own. ci.yml explains the container.
name: check-all

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check-all:
    strategy:
      fail-fast: false
      matrix:
        area: [admin, amqp, cluster, compatible, core, fuzz, install, integrations, planted, platforms, remote, storage]
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: golang:1.26-bookworm
      options: --privileged --init
      volumes:
        - /dev:/dev
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Let git read a checkout that another user owns
        run: git config --global --add safe.directory '*'
      - name: Install micromamba, for the database servers, RabbitMQ and Helm
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/check-all ${{ matrix.area }}
      - name: Keep the whole output of failed steps
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.area }}
          path: /tmp/bourse-ci-*.log
