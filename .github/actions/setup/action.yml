name: Set up the toolchains
description: Installs the toolchains that are newer than those of Debian 12. interop/setup installs the rest.
runs:
  using: composite
  steps:
    - uses: actions/setup-node@v4
      with:
        node-version: 20
    - uses: actions/setup-go@v5
      with:
        go-version: stable
        cache: false
    # The checkout belongs to the runner's user, and the container runs as root.
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
