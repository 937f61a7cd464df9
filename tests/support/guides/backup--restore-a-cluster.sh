# shellcheck shell=bash
start_cluster
mosquitto_sub -h 127.0.0.1 -i historian -c -q 1 -t 'plant/#' -E
mosquitto_pub -h 127.0.0.3 -q 1 -t plant/oven/temp -m 21.5
mainspring ctl --data data2 data backup today
stop_nodes
rm -r data1 data2 data3
on_node 1
#run mainspring restore
start_node 1
await_node 1
for n in 2 3; do start_node $n; done
for n in 2 3; do await_node $n; done
#run mainspring ctl cluster can-stop
prints 'plant/oven/temp 21.5' mosquitto_sub -h 127.0.0.3 -i historian -c -q 1 -t 'plant/#' -v -C 1
stop_nodes
