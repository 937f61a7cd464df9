# shellcheck shell=bash
# Part of ./dev: the presets, and the programs that each kind of test needs.

# build_open62541 [PROCESSOR TOOLCHAIN]: once for all presets. Where it succeeds, the tests of OPC UA must not skip themselves.
build_open62541() {
    local status=0

    [ -z "${OPEN62541_IS_MISSING:-}" ] || return 0
    conf/deploy/open62541/build.sh "$@" || status=$?
    case $status in
        0) export MAINSPRING_EXPECT_OPCUA=1 ;;
        3)
            OPEN62541_IS_MISSING=yes
            say "OPC UA is not in this build: no Debian mirror has the source of open62541 (see docs/internals/devices.md)" ;;
        *) die "open62541 could not be built" ;;
    esac
}

need_open62541() {
    if conf/deploy/open62541/build.sh --installed; then export MAINSPRING_EXPECT_OPCUA=1; else build_open62541; fi
}

need_raft() {
    conf/deploy/raft/fetch.sh --installed || conf/deploy/raft/fetch.sh ||
        die "no Debian mirror has canonical raft 0.15 for this machine. $WITHOUT_BUILDING"
}

# configure_preset PRESET: CMake takes seconds, so it runs only when something has changed that Ninja does not watch.
configure_preset() {
    local stamp=build/$1/configured state

    need_raft
    [ "$1" = minimal ] || need_open62541
    state=$({ cat CMakePresets.json build/open62541/*/done; stat -c %Y /var/lib/dpkg/status; command -v gcc clang-22 ccache; } \
        2>/dev/null | sha256sum) || true
    if [ ${#STRICT[@]} != 0 ] && ! grep -qsx MAINSPRING_WERROR:BOOL=ON "build/$1/CMakeCache.txt"; then rm -f "$stamp"; fi
    [ "$(cat "$stamp" 2>/dev/null)" != "$state" ] || [ ! -e "build/$1/build.ninja" ] || return 0
    # When the compiler lies elsewhere than last time, cmake begins anew and forgets what the preset says: sanitizers, for instance.
    [ ! -e "build/$1/CMakeCache.txt" ] || cmake --preset "$1" >/dev/null
    cmake --preset "$1" "${STRICT[@]}" >/dev/null
    echo "$state" >"$stamp"
}

# build_preset PRESET [TARGET...]
build_preset() {
    local preset=$1
    shift
    configure_preset "$preset"
    say "building $preset"
    cmake --build --preset "$preset" -j "$(nproc)" ${1:+--target "$@"}
}

# The broker of ./dev run serves it at /manual/. A fault in a page does not stop the broker.
build_manual() {
    local index=build/release/manual/index.html

    [ ! -e $index ] || [ -n "$(find docs conf/reference.md -newer $index -print -quit)" ] || return 0
    say "building the manual"
    conf/deploy/manual/build.py site build/release/manual || echo "dev: the manual could not be built, so /manual/ is missing" >&2
}

PGO_TRAINING=(pairs fanin fanout shared ws-qos1 tls-qos1 offline retained tail durable-pairs rules-republish cluster-saturated cluster-transient)

# build_pgo [TARGET...]: builds the broker with counters, loads it with rows of the benchmark, and builds it again with the counts.
build_pgo() {
    need python3
    build_preset release mainspring-bench
    cmake --preset pgo -DMAINSPRING_PROFILE=generate >/dev/null
    build_preset pgo mainspring
    find build/pgo -name '*.gcda' -delete
    say "training"
    MAINSPRING_BIN=build/pgo/mainspring "$PYTHON" -B loadtest/bench.py --quick --without-mosquitto "${PGO_TRAINING[@]/#/--only=}" \
        >build/pgo/training.log 2>&1 || die "the training failed; see build/pgo/training.log"
    cmake --preset pgo -DMAINSPRING_PROFILE=use >/dev/null
    build_preset pgo "$@"
}

build_for_tests() {
    local folder

    build_preset dev
    # Compiles the Python tests once, instead of in each worker of each stage. The stages report collection errors.
    for folder in tests/conformance tests/integration; do
        "${CACHED_PYTHON[@]}" -m pytest -q -p no:cacheprovider --collect-only $folder >/dev/null </dev/null || true
    done
}

export MAINSPRING_RELEASES=${MAINSPRING_RELEASES:-$PWD/build/releases}

# unpack_release COMMIT: its source goes to $MAINSPRING_RELEASES/COMMIT, and shares the libraries and test clients of this checkout.
unpack_release() {
    local source=$MAINSPRING_RELEASES/$1 shared

    if [ ! -e "$source/unpacked" ]; then
        need git
        git cat-file -e "$1^{commit}" 2>/dev/null || die "the upgrade tests need commit $1: git fetch --unshallow"
        mkdir -p "$source/build"
        git archive "$1" | tar -x -C "$source"
    fi
    for shared in build/{raft,open62541,snap7,asyncua,mongodb,minimal} tests/support/{azure,opcua,js}/node_modules; do
        [ ! -d "$source/${shared%/*}" ] || ln -sfn "$PWD/$shared" "$source/$shared"
    done
    touch "$source/unpacked"
}

# For the upgrade tests. It needs the git history.
build_last_release() {
    local source=$MAINSPRING_RELEASES/$LAST_RELEASE program=$MAINSPRING_RELEASES/mainspring-$LAST_RELEASE

    [ ! -x "$program" ] || return 0
    unpack_release "$LAST_RELEASE"
    say "building release $LAST_RELEASE"
    cmake -S "$source" --preset release -DMAINSPRING_TESTS=OFF >/dev/null    # not strict: the compiler may be newer than the release
    CCACHE_BASEDIR=$source cmake --build "$source/build/release" -j "$(nproc)" --target mainspring
    mv "$source/build/release/mainspring" "$program"
}

# Only 0.7.0 can write the stored forms of the feature levels 10 to 15, whose readers some long tests check.
build_releases_for_long_tests() {
    build_last_release
    LAST_RELEASE=cc445aa4 build_last_release
}

# build_for_federation [TARGET...]: the static edge file, and the release as the cloud.
build_for_federation() {
    need "${PACKAGES_BUILD[@]}" "${PACKAGES_TEST[@]}"
    build_edge_and_cloud "$@"
}

build_edge_and_cloud() {
    verb_edge
    build_preset release mainspring mainspring-plantsim "$@"
    export MAINSPRING_BIN=$PWD/build/release/mainspring
}

# build_static_file ARCH FOLDER
build_static_file() {
    local arch=$1 folder=$2

    say "building $folder/mainspring-edge"
    conf/deploy/edge/libraries.sh "$arch" "$folder/libraries"
    if [ "$arch" = "$(dpkg --print-architecture)" ]; then
        build_open62541
    else
        build_open62541 "$(dpkg-architecture -a "$arch" -q DEB_HOST_GNU_CPU 2>/dev/null)" "$folder/libraries/toolchain.cmake"
    fi
    cmake -S . -B "$folder" -G Ninja --toolchain "$PWD/$folder/libraries/toolchain.cmake" -DCMAKE_BUILD_TYPE=Release \
        -DMAINSPRING_STATIC=ON -DMAINSPRING_TESTS=OFF "${STRICT[@]}" >/dev/null
    # The linker warns of getaddrinfo and its like; broker/edge/static_start.c deals with them.
    cmake --build "$folder" --target mainspring-edge | sed '/statically linked applications\|: in function \|note: the message above /d'
}

build_for_factory() {
    build_preset release mainspring mainspring-plantsim kafka_server "${FAULT_LIBRARIES[@]}"
    build_static_file "$(dpkg --print-architecture)" build/edge
    build_last_release
}

# build_for_stages STAGE...: of test-long. The tests of both shipped builds take their tools from the release build.
build_for_stages() {
    local name tools=(mainspring-bench mainspring-modbus mainspring-plantsim paho_c_client)

    for name in "$@"; do
        case $name in
            checks | lint | bulk) build_preset dev ;;
            slow | minimal)
                if [ "$name" = slow ]; then build_for_tests; else build_preset dev mainspring; fi
                build_preset minimal mainspring ;;
            tsan) build_preset tsan ;;
            long)
                build_preset dev
                build_releases_for_long_tests ;;
            conformance | csharp) build_preset release mainspring ;;
            release | features)
                build_preset release mainspring "${tools[@]}" bench_acl kafka_server "${FAULT_LIBRARIES[@]}"
                build_preset minimal mainspring ;;
            static)
                build_preset release "${tools[@]}" bad_sector
                build_static_file "$(dpkg --print-architecture)" build/edge ;;
            model | factory-slice)
                build_preset release mainspring mainspring-plantsim kafka_server "${FAULT_LIBRARIES[@]}"
                build_static_file "$(dpkg --print-architecture)" build/edge ;;
            last-release)
                build_preset release mainspring "${tools[@]}"
                unpack_release "$LAST_RELEASE"
                build_last_release ;;
            overload | matrix | guarantees) build_preset release mainspring "${tools[@]}" "${FAULT_LIBRARIES[@]}" ;;
            tsan-cluster) build_preset tsan mainspring ;;
            factory) build_for_factory ;;
        esac
    done
}
