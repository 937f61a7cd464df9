# shellcheck shell=bash
# Part of ./dev: each function is one KIND of ./dev faults.

faults_sim() {
    need "${PACKAGES_BUILD[@]}"
    build_preset sim mainspring-sim >&2
    exec build/sim/tests/mainspring-sim "$@"
}

faults_sim-federation() {
    need "${PACKAGES_BUILD[@]}"
    build_preset sim mainspring-sim-federation >&2
    exec build/sim/tests/mainspring-sim-federation "$@"
}

faults_soak() {
    need "${PACKAGES_BUILD[@]}" "${PACKAGES_TEST[@]}"
    build_preset release mainspring power_cut
    MAINSPRING_BIN="$PWD/build/release/mainspring" PYTHONDONTWRITEBYTECODE=1 exec "$PYTHON" tests/long/soak.py "$@"
}

faults_chaos() {
    need "${PACKAGES_BUILD[@]}" "${PACKAGES_TEST[@]}"
    build_preset sim mainspring "${FAULT_LIBRARIES[@]}"
    MAINSPRING_BIN="$PWD/build/sim/mainspring" PYTHONDONTWRITEBYTECODE=1 exec "$PYTHON" tests/long/chaos.py "$@"
}

faults_federation() {
    build_for_federation "${FAULT_LIBRARIES[@]}"
    exec "$PYTHON" -B tests/long/federation_faults.py --edge build/edge/mainspring-edge "$@"
}

faults_line() {
    local failed=0

    need "${PACKAGES_BUILD[@]}" "${PACKAGES_TEST[@]}" "${PACKAGES_EDGE[@]}"
    need_for_azure    # it has the host process of node-opcua
    need_for_opcua
    [ $failed = 0 ] || exit 1
    build_preset release mainspring
    build_static_file "$(dpkg --print-architecture)" build/edge
    MAINSPRING_BIN=$PWD/build/release/mainspring STATIC_FILE=$PWD/build/edge/mainspring-edge exec "$PYTHON" -B tests/long/line.py "$@"
}

faults_outage() {
    need "${PACKAGES_BUILD[@]}" "${PACKAGES_TEST[@]}"
    build_preset dev kafka_server
    build_preset release mainspring
    MAINSPRING_BIN="$PWD/build/release/mainspring" PYTHONDONTWRITEBYTECODE=1 exec "$PYTHON" tests/long/outage.py "$@"
}

faults_factory() {
    local failed=0

    need "${PACKAGES_BUILD[@]}" "${PACKAGES_TEST[@]}" "${PACKAGES_EDGE[@]}"
    need_for_azure
    need_for_opcua
    snap7_install
    [ $failed = 0 ] || exit 1
    build_for_factory
    MAINSPRING_BIN=$PWD/build/release/mainspring exec "$PYTHON" -B tests/long/factory --edge build/edge/mainspring-edge "$@"
}
