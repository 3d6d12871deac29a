# Publishes the version of a tag: executables, image, npm and Python packages and Helm chart, each with a signed attestation.
# deploy/README.md says what the repository needs before the first release, and how to verify one.
name: release

on:
  push:
    tags: ["v*"]
  # A trial: builds and tests everything, and publishes nothing.
  workflow_dispatch:

permissions:
  contents: read

concurrency: release

defaults:
  run:
    shell: bash

jobs:
  test:
    uses: ./.github/workflows/test.yml

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    outputs:
      version: ${{ steps.names.outputs.version }}
      channel: ${{ steps.names.outputs.channel }}
      registry: ${{ steps.names.outputs.registry }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          package-manager-cache: false
      - uses: azure/setup-helm@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - name: Check the version
        id: names
        run: |
          version=$(node -p 'require("./package.json").version')
          if ! grep -qF "version = \"$version\";" src/base/version.ts; then
            echo "::error::src/base/version.ts doesn't have the version $version of package.json"
            exit 1
          fi
          if ! grep -qxF "version = \"$version\"" clients/python/pyproject.toml; then
            echo "::error::clients/python/pyproject.toml doesn't have the version $version of package.json"
            exit 1
          fi
          if [[ $GITHUB_EVENT_NAME == push && $GITHUB_REF_NAME != "v$version" ]]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but package.json has the version $version"
            exit 1
          fi
          {
            echo "version=$version"
            if [[ $version == *-* ]]; then echo channel=next; else echo channel=latest; fi
            echo "registry=ghcr.io/$(tr '[:upper:]' '[:lower:]' <<< "$GITHUB_REPOSITORY_OWNER")"
          } >> "$GITHUB_OUTPUT"
      - run: npm ci
      - name: Build the executables
        run: |
          npm run build:executable -- all
          mkdir -p release
          for file in build/tailrace-*; do
            mv "$file" build/tailrace
            tar -czf "release/$(basename "$file").tar.gz" LICENSE -C build tailrace
          done
          node scripts/describe-executable.mjs > release/tailrace.cdx.json
      - name: Name the repository
        run: |
          # npm accepts a provenance only from the repository that the package names.
          npm pkg set repository.type=git "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
      - name: Pack the npm package
        run: |
          mv "$(npm pack --silent | tail -n 1)" release/tailrace-npm.tgz
      - name: Pack the client's npm package
        run: |
          npm run build:client
          mv "$(npm pack --silent ./build/tailrace-client)" release/tailrace-client-npm.tgz
      - name: Build the Python package
        run: python3 -m venv build/python && build/python/bin/pip wheel -q --no-deps -w release ./clients/python
      - name: Pack the chart
        env:
          VERSION: ${{ steps.names.outputs.version }}
          REGISTRY: ${{ steps.names.outputs.registry }}
        run: |
          # The published chart runs the image of this release.
          sed -i -e "/^image:/,/^\$/s|^  repository: .*|  repository: $REGISTRY/tailrace|" \
            -e "/^image:/,/^\$/s|^  tag: .*|  tag: \"$VERSION\"|" deploy/helm/tailrace/values.yaml
          helm package deploy/helm/tailrace --version "$VERSION" --app-version "$VERSION"
          mv "tailrace-$VERSION.tgz" release/tailrace-chart.tgz
      - name: Write the checksums
        run: |
          cd release
          sha256sum tailrace* > SHA256SUMS
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: release
          if-no-files-found: error

  try:
    needs: build
    timeout-minutes: 10
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: linux-x64, runner: ubuntu-24.04 }
          - { platform: linux-arm64, runner: ubuntu-24.04-arm }
          - { platform: linux-x64-musl, runner: ubuntu-24.04 }
          - { platform: linux-arm64-musl, runner: ubuntu-24.04-arm }
          - { platform: darwin-x64, runner: macos-15-intel }
          - { platform: darwin-arm64, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: release
      - name: Append and read a record
        env:
          PLATFORM: ${{ matrix.platform }}
        run: |
          tar -xzf "release/tailrace-$PLATFORM.tar.gz" tailrace
          cat > try.sh <<'SCRIPT'
          ./tailrace serve &
          node=$!
          for _ in $(seq 30); do ./tailrace streams ls && break; sleep 1; done
          echo hello | ./tailrace append greetings
          test "$(./tailrace read greetings)" = hello
          kill "$node"
          wait "$node"
          SCRIPT
          if [[ $PLATFORM == *-musl ]]; then
            docker run --rm -v "$PWD:/try" -w /try alpine:3 sh -ec 'apk add libstdc++; sh -e try.sh'
          else
            sh -e try.sh
          fi

  image:
    timeout-minutes: 15
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Run the image with a read-only root
        run: |
          docker build -f deploy/Dockerfile -t tailrace .
          docker run -d --name node --read-only --cap-drop ALL tailrace
          for _ in $(seq 30); do docker exec node tailrace streams ls && break; sleep 1; done
          echo hello | docker exec -i node tailrace append greetings
          docker stop node
          test "$(docker wait node)" = 0

  publish:
    if: github.event_name == 'push'
    needs: [test, build, try, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: write
      packages: write
      id-token: write
      attestations: write
      artifact-metadata: write
    env:
      VERSION: ${{ needs.build.outputs.version }}
      CHANNEL: ${{ needs.build.outputs.channel }}
      REGISTRY: ${{ needs.build.outputs.registry }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: release
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          registry-url: https://registry.npmjs.org
          package-manager-cache: false
      - uses: azure/setup-helm@v5
      - uses: docker/setup-qemu-action@v4
      - uses: docker/setup-buildx-action@v4
      # Helm uses Docker's credentials, too.
      - uses: docker/login-action@v4
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - name: Sign the files
        uses: actions/attest@v4
        with:
          subject-checksums: release/SHA256SUMS
      - name: Sign the SBOM of the executables
        uses: actions/attest@v4
        with:
          subject-path: release/*.tar.gz
          sbom-path: release/tailrace.cdx.json
      - name: Publish the image
        id: image
        uses: docker/build-push-action@v7
        with:
          context: .
          file: deploy/Dockerfile
          platforms: linux/amd64,linux/arm64
          push: true
          # Lists Debian's packages. The scanner can't see into the executable.
          sbom: true
          tags: |
            ${{ env.REGISTRY }}/tailrace:${{ env.VERSION }}
            ${{ env.REGISTRY }}/tailrace:${{ env.CHANNEL }}
          labels: |
            org.opencontainers.image.source=${{ github.server_url }}/${{ github.repository }}
            org.opencontainers.image.version=${{ env.VERSION }}
            org.opencontainers.image.revision=${{ github.sha }}
      - name: Sign the image
        uses: actions/attest@v4
        with:
          subject-name: ${{ env.REGISTRY }}/tailrace
          subject-digest: ${{ steps.image.outputs.digest }}
          push-to-registry: true
      - name: Sign the SBOM of its executable
        uses: actions/attest@v4
        with:
          subject-name: ${{ env.REGISTRY }}/tailrace
          subject-digest: ${{ steps.image.outputs.digest }}
          sbom-path: release/tailrace.cdx.json
          push-to-registry: true
      - name: Publish the chart
        run: helm push release/tailrace-chart.tgz "oci://$REGISTRY/charts"
      # npm accepts a version only once, so a second run of this job skips it.
      # It adds a provenance by itself if the repository is public. Asking for one would fail in a private repository.
      - name: Publish the npm packages
        run: |
          for name in tailrace tailrace-client; do
            if [[ -z $(npm view "$name@$VERSION" version 2> /dev/null) ]]; then
              npm publish "./release/$name-npm.tgz" --access public --tag "$CHANNEL"
            fi
          done
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          flags=(--verify-tag --notes "See CHANGELOG.md. docs/reference/production.md says how to verify and install these files.")
          if [[ $CHANNEL == next ]]; then flags+=(--prerelease); fi
          gh release create "$GITHUB_REF_NAME" release/* "${flags[@]}"
