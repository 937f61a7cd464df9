# Everything that this workflow does is a verb of ./dev. actionlint accepts it; it has not run on a host.
name: ci

on:
  push:
    branches: [main]
    tags: ["*"]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        debian: [12, 13]
        job: [1, 2, 3]
    runs-on: ubuntu-latest
    timeout-minutes: 90
    env:
      CCACHE_DIR: /var/cache/ccache
      CCACHE_COMPILERCHECK: "%compiler% --version"    # each run installs the compiler anew
    container:
      image: debian:${{ matrix.debian }}
      options: --privileged --init --shm-size 1g    # the tests make network and mount namespaces
    steps:
      - name: Install git, because the upgrade tests need the history
        run: apt-get update && apt-get install -y --no-install-recommends git ca-certificates && git config --global safe.directory "$PWD"
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Install GCC 16, CMake 4.4 and Node.js 26
        run: conf/deploy/dev/install-tools.sh
      - uses: actions/cache@v4
        with:
          path: /var/cache/ccache
          key: ccache-${{ matrix.debian }}-${{ matrix.job }}-${{ github.sha }}
          restore-keys: ccache-${{ matrix.debian }}-${{ matrix.job }}-
      - run: bash .ci/run ${{ matrix.job }}

  dist:
    if: github.ref_type == 'tag'
    needs: test
    strategy:
      matrix:
        debian: [12, 13]
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      image: debian:${{ matrix.debian }}
      options: --privileged --init    # for buildah
    steps:
      - name: Install git, because the programs print their commit
        run: apt-get update && apt-get install -y --no-install-recommends git ca-certificates && git config --global safe.directory "$PWD"
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Install GCC 16, CMake 4.4 and Node.js 26
        run: conf/deploy/dev/install-tools.sh
      - run: ./dev dist
      - uses: actions/upload-artifact@v4
        with:
          name: mainspring-${{ github.ref_name }}-debian-${{ matrix.debian }}
          path: build/dist
