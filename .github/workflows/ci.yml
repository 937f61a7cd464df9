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
    container:
      image: debian:${{ matrix.debian }}
      options: --privileged --init --shm-size 1g    # the tests make network and mount namespaces
    steps:
      - name: Install git, because the upgrade tests need the history
        run: apt-get update && apt-get install -y --no-install-recommends git ca-certificates && git config --global safe.directory "$PWD"
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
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
      - run: ./dev dist
      - uses: actions/upload-artifact@v4
        with:
          name: mainspring-${{ github.ref_name }}-debian-${{ matrix.debian }}
          path: build/dist
