# shellcheck shell=bash disable=SC2034,SC2317
# The variables TRACE_* have the blocks of trace-a-part.md.
add_host_addresses
CLOUD=127.0.0.1
cat > mainspring.conf <<EOF
federation { fleet.server = "localhost:8883", accept.up = ["plant/\${site}/#"] }
listeners { tcp.default.bind = "$CLOUD:1883", ws.default.enable = false }, dashboard.listeners.http.bind = 0
EOF
echo "$TRACE_RULES" >> mainspring.conf
start_broker
eval "$TRACE_STREAMS"
mainspring ctl admit scada --topic 'plant/#' --password change-me
TOKEN=$(mainspring ctl sites invite basel)

#run openssl rand
#append nanomq.conf listeners.tcp.bind
cat >> nanomq.conf <<'EOF'
mainspring { cluster.link.bind = "0.0.0.0:4370", dashboard.listeners.http.bind = "0.0.0.0:18083" }
EOF
printf 'mainspring {\n%s}\n' "$TRACE_DEVICE" >> nanomq.conf
ln -s "$(type -P mainspring)" mainspring-edge
gateway=1
mainspring-edge() {
    NANOMQ_CONF_PATH=node$gateway.conf NANOMQ_PID_FILE=pid$gateway MAINSPRING_NODE__DATA_DIR=$PWD/data$gateway ./mainspring-edge "$@"
}
start_gateway() { gateway=$1 mainspring-edge start >> "node$1.log" 2>&1 & }
for n in 1 2 3; do
    sed "s/gw1@192.0.2.1/gw$n@192.0.2.$n/; s/0\.0\.0\.0/192.0.2.$n/g; s/192.0.2.10:502/$PLC/" nanomq.conf > node$n.conf
    use_local_paths node$n.conf
    start_gateway $n
done
for n in 1 2 3; do await_node $n; done
#run mainspring-edge join

retry prints 'state=online' mainspring-edge ctl devices list
#run mainspring-edge ctl devices list
lost=$(mainspring-edge ctl devices list | sed -nE 's/.*node=gw(.).*/\1/p')
kill -9 "$(mainspring pid --data "data$lost")"
gateway=$((lost % 3 + 1))
GATEWAY=192.0.2.$gateway
has_moved() { mainspring-edge ctl devices list | grep -v "node=gw$lost" | grep -q state=online; }
retry has_moved
#run mosquitto_rr
retry prints 2800 mosquitto_sub -h $CLOUD -u scada -P change-me -t plant/basel/press/speed -C 1
#run mosquitto_sub
touch started    # the PLC waits for this
retry prints 4712 mainspring ctl streams read curves
retry prints 4712 mainspring ctl streams read _parts
eval "$TRACE_FIND" > found.txt
api /actions/azure_data_lake:parts/metrics > lake.json
api '/alarms?activated=true' > alarms.json
start_gateway "$lost"
await_node "$lost"
stop_nodes
mainspring stop
