name: toolchains
description: Sets up the languages and package managers that the tests and "npm run test:tools" need.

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
    - uses: actions/setup-python@v6
      with:
        python-version: "3.15"
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    - name: Set up Maven 3.10
      shell: bash
      working-directory: ${{ runner.temp }}
      run: |
        mvn -q -B dependency:copy -Dartifact=org.apache.maven:apache-maven:3.10.3:tar.gz:bin -DoutputDirectory=.
        tar -xzf apache-maven-3.10.3-bin.tar.gz
        echo "$PWD/apache-maven-3.10.3/bin" >> "$GITHUB_PATH"
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - name: Keep apt-get from starting the servers that it installs
      shell: bash
      run: printf '#!/bin/sh\nexit 101\n' | sudo install /dev/stdin /usr/sbin/policy-rc.d
