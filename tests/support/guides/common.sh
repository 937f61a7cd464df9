# shellcheck shell=bash
# Precedes every fixture of a guide; see support/nodes/guide.py. The working directory stands for /etc/mainspring.

# Commands without --data must reach the guide's broker, also on a machine that has the package.
export MAINSPRING_NODE__DATA_DIR=$PWD/data

retry() { until "$@"; do sleep 0.2; done; }
prints() { "${@:2}" 2>&1 | grep -E "$1" > /dev/null; }    # prints PATTERN COMMAND...
api() { curl -sf --unix-socket "$MAINSPRING_NODE__DATA_DIR/ctl.sock" "http://node/api/v5$1"; }
use_local_paths() { sed -i "s|/etc/mainspring|$PWD|g" "$@"; }

# The program takes the commands of the static file when it has that file's name. A gateway has the data folder `edge`, and runs in the background.
# `join` prints the address and the folder that the pages show.
mainspring-edge() {
    local -x NANOMQ_CONF_PATH=$PWD/nanomq.conf
    ln -sf "$(type -P mainspring)" mainspring-edge
    case $1 in
    start) ./mainspring-edge "$@" --data edge >> edge.log 2>&1 & retry mainspring ping --data edge > /dev/null 2>&1 ;;
    join) ./mainspring-edge "$@" --data edge | sed 's/localhost/mqtt.example.com/; s|folder is edge|folder is /var/lib/mainspring-edge|' ;;
    *) ./mainspring-edge "$@" ;;
    esac
}

only_tcp_on() {
    echo "listeners { tcp.default.bind = \"$1:1883\", ssl.default.enable = false, ws.default.enable = false, wss.default.enable = false }"
}

self_signed() {    # self_signed CERTIFICATE KEY [NAMES]
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 -subj /CN=broker \
        -addext "subjectAltName=${3:-DNS:localhost}" -out "$1" -keyout "$2"
}

start_broker() {
    touch mainspring.conf
    use_local_paths mainspring.conf
    mainspring check -c mainspring.conf
    mainspring -c mainspring.conf >> broker.log 2>&1 &
    retry mainspring ping
}

# Only a device's first reading has `gap`. So that a slow subscriber gets that one, the reload with device.conf waits for the subscription.
# shellcheck disable=SC2317
reload_after_subscription() {
    mainspring() { [ "$*" = 'ctl conf reload' ] || command mainspring "$@"; }
    mosquitto_sub() {
        command mosquitto_sub "$@" &
        retry prints plant/ mainspring ctl subscriptions list
        cat device.conf >> mainspring.conf
        command mainspring ctl conf reload
        wait $!
    }
}

# Three nodes, at $NETWORK.1 to $NETWORK.3.
NETWORK=127.0.0
on_node() { MAINSPRING_NODE__DATA_DIR=$PWD/data$1; }
start_node() { "${2:-mainspring}" -c "node$1.conf" --data "data$1" >> "node$1.log" 2>&1 & }    # start_node NUMBER [PROGRAM]
await_node() { retry curl -fs --noproxy '*' "http://$NETWORK.$1:18083/readyz"; }
stop_nodes() { for n in 1 2 3; do mainspring stop --data "data$n"; done; }

start_cluster() {    # start_cluster [PROGRAM]
    cookie=$(openssl rand -hex 32)
    for n in 1 2 3; do
        cat > "node$n.conf" <<EOF
node { name = "node$n@$NETWORK.$n", cookie = "$cookie" }
cluster { discovery_strategy = static, static.seeds = ["$NETWORK.1", "$NETWORK.2", "$NETWORK.3"], link.bind = "$NETWORK.$n:4370" }
dashboard.listeners.http.bind = "$NETWORK.$n:18083"
$(only_tcp_on "$NETWORK.$n")
EOF
        start_node "$n" "$1"
    done
    for n in 1 2 3; do await_node "$n"; done
}

# Gives the test's network namespace the addresses of the manual's hosts, which the secure profile does not treat as loopback.
add_host_addresses() {
    NETWORK=192.0.2
    for n in 1 2 3 10; do ip address add "$NETWORK.$n/32" dev lo; done
}

may_publish_only_below() {    # may_publish_only_below PREFIX OPTIONS_OF_LOGIN...
    [ -z "$(mosquitto_pub -V 5 -q 1 "${@:2}" -t "$1/t" -m 1 2>&1)" ]
    prints 'Not authorized' mosquitto_pub -V 5 -q 1 "${@:2}" -t plant/another/t -m 1
}
