# A patch release of a runtime can break gRPC clients. This runs stock clients against a node on the newest patch of each runtime.
# `npm test` does the same with the pinned versions.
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
  newest-patch:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        node: [20, 22, 24]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: ${{ matrix.node }}
          check-latest: true
          package-manager-cache: false
      - run: npm ci
      - name: Install the newest patches of Bun and Deno
        run: |
          pinned() { node -p "require('./package.json').devDependencies.$1"; }
          npm install --no-save "bun@~$(pinned bun)" "deno@~$(pinned deno)"
          node --version && npx bun --version && npx deno --version
      - name: Install grpcurl
        run: |
          go install github.com/fullstorydev/grpcurl/cmd/grpcurl@v1.9.3
          echo "$(go env GOPATH)/bin" >> "$GITHUB_PATH"
      - name: Call a node on each runtime
        run: |
          npx bun test --timeout 120000 ./test/protocols/stock-clients.test.ts 2>&1 | tee output.txt
          # Fails the job if a client is missing, so that a skipped test doesn't count as a pass.
          if grep '^# skip' output.txt; then exit 1; fi
