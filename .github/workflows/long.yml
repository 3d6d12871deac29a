name: long

on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        script:
          - test:long -- --part 1/6
          - test:long -- --part 2/6
          - test:long -- --part 3/6
          - test:long -- --part 4/6
          - test:long -- --part 5/6
          - test:long -- --part 6/6
          - test:conformance
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: ./.github/actions/toolchains
      - run: sudo env "PATH=$PATH" TAILRACE_TEST_NO_SKIPS=1 sh -c 'npm ci && npm run test:tools -- --long && npm run ${{ matrix.script }}'
  simulate:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        shard: [0, 1, 2, 3]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - run: npm ci
      - name: Simulate the whole node with fresh seeds
        run: npm run sim -- node --hours 2 --from $(((GITHUB_RUN_NUMBER * 4 + ${{ matrix.shard }}) * 100000))
