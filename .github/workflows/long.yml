# Runs the steps of `make long` every night, each on a machine of its own. ci.yml explains the container.
name: long

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: |
          steps=$(.ci/check --tier long --list | cut -d ' ' -f 1 | jq -R . | jq -cs .)
          echo "steps=$steps" >>"$GITHUB_OUTPUT"

  long:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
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
      - name: Install micromamba, for the database servers, RabbitMQ, SeaweedFS and Helm
        uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: make long AREA=${{ matrix.step }}
      - name: Keep the whole output of failed steps
        if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: logs-${{ strategy.job-index }}
          path: /tmp/bourse-ci-*.log
