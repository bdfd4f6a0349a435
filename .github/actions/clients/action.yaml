name: Client toolchains
description: Installs the languages of the Kafka clients and examples that the end-to-end tests run.

runs:
  using: composite
  steps:
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: "25"
    - uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    - uses: actions/setup-node@v6
      with:
        node-version: "26"
    - run: rustup default 1.100
      shell: bash
