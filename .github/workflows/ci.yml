name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # by release.yml

permissions:
  contents: read

jobs:
  # Together, these are the targets that .ci/run makes without arguments.
  ci:
    strategy:
      fail-fast: false
      matrix:
        targets: [lint, test, race, sim, integration, conformance, chaos test-monitoring]
    name: ${{ matrix.targets }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache: false # it would keep the first job's results for all jobs, until go.sum changes
      - uses: actions/cache@v4
        with:
          path: |
            ~/go/pkg/mod
            ~/.cache/go-build
            ~/.cache/oncemq-lint
          key: go-${{ matrix.targets }}-${{ github.sha }}
          restore-keys: go-${{ matrix.targets }}-
      - uses: mamba-org/setup-micromamba@v2
      - name: Allow user namespaces, which the full-disk tests use to mount a small tmpfs
        run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run ${{ matrix.targets }}

  # This check reads the Go vulnerability database, so its result can change without a commit.
  vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: stable # a release with the latest fixes of the standard library
      - run: go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./...
