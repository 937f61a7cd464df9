# shellcheck shell=bash
replace() {    # replace NUMBER PROGRAM
    mainspring stop --data "data$1"
    start_node "$1" "$2"
    await_node "$1"
}

start_cluster "$OLD"
mosquitto_sub -h 127.0.0.1 -i historian -c -q 1 -t 'plant/#' -E
mosquitto_pub -h 127.0.0.1 -q 1 -t plant/oven/temp -m before
on_node 1
cp node1.conf mainspring.conf
#run mainspring ctl data backup
replace 1 mainspring
export NEXT_NODE=node2@127.0.0.2
#run mainspring ctl cluster can-stop
replace 2 mainspring
for program in mainspring "$OLD" mainspring; do
    mainspring ctl cluster can-stop node3@127.0.0.3 --wait
    [ "$program" != "$OLD" ] || mosquitto_pub -h 127.0.0.2 -q 1 -t plant/oven/temp -m after
    replace 3 "$program"
done
#run mainspring ctl cluster raise-level
[ "$(mosquitto_sub -h 127.0.0.3 -i historian -c -q 1 -t 'plant/#' -C 2 | paste -sd ' ')" = 'before after' ]
stop_nodes
