# shellcheck shell=bash disable=SC2218,SC2317
only_tcp_on 127.0.0.1 > mainspring.conf
start_broker
mosquitto_sub -i historian -c -q 1 -t 'plant/#' -E       # a persistent session
mosquitto_pub -q 1 -t plant/oven/temp -m 21.5            # a message that waits for it
mosquitto_pub -q 1 -r -t recipes/oven -m 180             # a retained message
#run mainspring ctl data backup
mainspring stop
rm -r data
mainspring() { command mainspring "$@" 2>&1 | sed "s|$PWD/data|/var/lib/mainspring|"; }
#run tar -xzf
unset -f mainspring
start_broker
prints 'plant/oven/temp 21.5' mosquitto_sub -i historian -c -q 1 -t 'plant/#' -v -C 1
prints 'recipes/oven 180' mosquitto_sub -t 'recipes/#' -v -C 1
mainspring stop
