# shellcheck shell=bash disable=SC2034,SC2317
# The variables TRACE_* have the blocks of trace-a-part.md.
add_host_addresses
CLOUD=127.0.0.1
key=$(mainspring sign key fleet.key | awk 'END { print $NF }')
mainspring sign secret bundle.secret
cat > mainspring.conf <<EOF
federation { fleet.server = "localhost:8883", accept.up = ["plant/\${site}/#"] }
federation.fleet { signing_keys = ["$key"], bundle_secret = "$(cat bundle.secret)" }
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
federation.gateway.trial_period = 30s
EOF
ln -s "$(type -P mainspring)" mainspring-edge
gateway=1
mainspring-edge() {
    NANOMQ_CONF_PATH=node$gateway.conf NANOMQ_PID_FILE=pid$gateway MAINSPRING_NODE__DATA_DIR=$PWD/data$gateway ./mainspring-edge "$@"
}
start_gateway() { gateway=$1 mainspring-edge start >> "node$1.log" 2>&1 & }
for n in 1 2 3; do
    sed "s/gw1@192.0.2.1/gw$n@192.0.2.$n/; s/0\.0\.0\.0/192.0.2.$n/g" nanomq.conf > node$n.conf
    use_local_paths node$n.conf
    start_gateway $n
done
for n in 1 2 3; do await_node $n; done
#run mainspring-edge join

#append line.conf devices.press
#append tags.csv name
echo "$TRACE_DEVICE" >> line.conf
sed -i "s/192.0.2.10:502/$PLC/" line.conf
#run send()
is_done() { api "/federation/rollouts/$(api /federation/rollouts | jq 'map(.id) | max')" | jq -e '.sites[0].stage == "done"'; }
retry is_done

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

touch changing    # the PLC makes parts until `changed`
retry prints 5001 mainspring ctl streams read _parts
#run sed
retry is_done
start_gateway "$lost"
await_node "$lost"
cat "data$lost"/fleet/carried/* > returned.csv
mosquitto_rr -h "192.0.2.$lost" -u scada -P change-me -q 1 -t plant/basel/press/cmd -e plant/basel/press/cmd_resp \
    -m '{"id":"a2","tag":"speed","value":5000,"exp":'$(($(date +%s) + 60))'000}' > refused.json
touch changed
retry test -s last_serial
retry prints "serial\\W+$(cat last_serial)" mainspring ctl streams read _parts --key "$(cat last_serial)"
api '/stream/_parts/messages?limit=1000' > parts.json
stop_nodes
mainspring stop
