# shellcheck shell=bash disable=SC2034,SC2218,SC2317
cat > mainspring.conf <<EOF
listeners { tcp.default.enable = false, ws.default.enable = false }, dashboard.listeners.http.bind = 0
federation.accept.up = ["plant/\${site}/#"]
federation.fleet { server = "localhost:8883", signing_keys = ["$(mainspring sign key fleet.key)"] }
EOF
echo 'listeners.tcp.bind = "127.0.0.1:1883"' > nanomq.conf
start_broker
mainspring-edge join "$(mainspring ctl sites invite basel)"
mainspring-edge start
echo 'mqtt.max_topic_levels = 20' > basel.conf
mainspring sign bundle basel.conf --key fleet.key --all --out basel.bundle
mainspring ctl rollouts start basel.bundle
retry prints '\breleased\b' mainspring ctl rollouts list
mainspring stop --data edge
rm -r edge
mainspring() { command mainspring "$@" | tee token; }
#run mainspring ctl sites invite
unset -f mainspring
TOKEN=$(cat token)
#run mainspring-edge join
retry prints '\bmax_topic_levels = 20\b' mainspring ctl --data edge conf show mqtt
mainspring stop --data edge
mainspring stop
