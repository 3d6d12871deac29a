name: kubernetes

on:
  push:
    branches: [main]
  pull_request:
    paths: ["deploy/**", docs/reference/kubernetes.md, "test/deploy/kubernetes/**", .github/workflows/kubernetes.yml]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        family: [ipv4, ipv6]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          package-manager-cache: false
      - uses: azure/setup-helm@v5
      - name: Choose the address family
        run: |
          echo 'networking: { ipFamily: ${{ matrix.family }}, dnsSearch: [] }' >> deploy/helm/kind.yaml
      - uses: helm/kind-action@v1
        with:
          cluster_name: kind
          config: deploy/helm/kind.yaml
      - name: Install cert-manager
        run: |
          helm install cert-manager oci://quay.io/jetstack/charts/cert-manager --version v1.21.3 --kube-context kind-kind \
            --namespace cert-manager --create-namespace --set crds.enabled=true --wait
      - run: docker build -f deploy/Dockerfile -t tailrace . && kind load docker-image tailrace
      - run: npm ci
      - run: TAILRACE_TEST_NO_SKIPS=1 npm run test:kubernetes -- --context kind-kind --image tailrace:latest
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: logs-${{ matrix.family }}
          path: build/kubernetes
