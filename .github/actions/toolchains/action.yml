name: toolchains
description: Sets up Node, and the package managers that "npm run test:tools" needs beyond the runner's own.

runs:
  using: composite
  steps:
    - uses: actions/setup-node@v5
      with:
        node-version: 26
        package-manager-cache: false
    - uses: actions/setup-go@v6
      with:
        go-version-file: examples/go/go.mod
        cache: false
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - name: Keep apt-get from starting the servers that it installs
      shell: bash
      run: printf '#!/bin/sh\nexit 101\n' | sudo install /dev/stdin /usr/sbin/policy-rc.d
