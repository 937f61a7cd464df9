# shellcheck shell=bash disable=SC2034    # stages.sh reads `failed`
# Part of ./dev: each function is one TARGET of ./dev test-deploy.

test_deploy_edge() {
    local failed=0 static=build/edge/mainspring-edge

    [ "${*:-armhf}" = armhf ] || die "usage: ./dev test-deploy edge [armhf]"
    [ "$(id -u)" = 0 ] || die "test-deploy edge needs root, for chroot and a small tmpfs"
    need "${PACKAGES_TEST[@]}" "${PACKAGES_IMAGE[@]}" strace qemu-user-static systemd-container
    mqttjs_install
    verb_edge
    verb_edge --arch armhf
    [ $# != 0 ] || verb_edge --arch arm64
    begin_results
    export MAINSPRING_ARM64=build/edge-arm64/mainspring-edge EDGE_DEATHS=${EDGE_DEATHS:-50}
    test_armhf_file
    STATIC_FILE=$PWD/build/edge-armhf/mainspring-edge run_pytest hardening-armhf $static tests/long/hardening.py -k static -n 0
    [ $# = 0 ] || end_results
    STATIC_FILE=$PWD/$MAINSPRING_ARM64 run_pytest hardening-arm64 $static tests/long/hardening.py -k static -n 0
    run_pytest edge-static $static tests/long/edge_packages.py tests/long/edge_static.py tests/long/test_edge_outage.py \
        tests/integration/edge/test_nanomq_*.py tests/integration/azure/test_iot_hub_edge.py \
        tests/integration/durable/test_{backup,stored_format}.py
    run_pytest edge-conformance $static tests/conformance
    end_results
}

test_deploy_package() {
    local failed=0

    need debootstrap systemd-container python3-pytest python3-pytest-xdist python3-yaml mosquitto-clients
    verb_image
    begin_results
    stage packages 600 run_pytest packages build/release/mainspring tests/packages -n 0 "$@"
    end_results
}

test_deploy_kube() {
    need python3-pytest python3-pytest-xdist python3-yaml openssl prometheus
    case " $* " in
        *" --context"*) ;;
        *)
            need containerd runc containernetworking-plugins iptables conntrack iproute2 procps libc6-dev
            verb_image ;;
    esac
    exec tests/kube/run "$@"
}

test_deploy_azure-live() {
    local failed=0

    need_for_tests
    begin_results
    stage build 360 build_preset dev
    stage live 600 run_pytest azure-live build/dev/mainspring tests/live -n 0 "$@"
    end_results
}
