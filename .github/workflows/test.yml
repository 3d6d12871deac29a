name: test

on:
  push:
    branches: ["**"]
  pull_request:
  # A tag is tested by release.yml, through this trigger.
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 75
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # Tests run the released versions from the history.
          fetch-depth: 0
      - uses: ./.github/actions/toolchains
      # As root, because tests of clusters and containers need namespaces.
      - run: sudo env "PATH=$PATH" TAILRACE_TEST_NO_SKIPS=1 .ci/run
