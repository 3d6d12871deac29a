# Even a patch release of a runtime can break gRPC clients. This tests the newest Bun, Deno and Node, and the newest patches
# of the versions that we pin or support.
name: runtimes

on:
  schedule:
    - cron: "17 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  newest:
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    strategy:
      fail-fast: false
      matrix:
        include:
          - { node: 26, others: patch, bun: "1.4" }
          - { node: 26, others: patch }
          - { node: latest, others: latest }
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - uses: actions/setup-node@v5
        with:
          node-version: ${{ matrix.node }}
          check-latest: true
          package-manager-cache: false
      - run: npm ci
      - name: Install the newest Bun and Deno
        env:
          OTHERS: ${{ matrix.others }}
          BUN: ${{ matrix.bun }}
        run: |
          range() { if [[ $OTHERS == latest ]]; then echo latest; else node -p "'~' + require('./package.json').devDependencies.$1"; fi; }
          npm install --no-save "bun@${BUN:-$(range bun)}" "deno@$(range deno)"
          node --version && npx bun --version && npx deno --version
      - run: npm run test:tools
      - name: Call a node on each runtime
        run: TAILRACE_TEST_NO_SKIPS=1 npm test -- test/protocols/stock-clients.test.ts test/transport/upgrade.test.ts
      - if: ${{ !cancelled() }}
        run: npm test
