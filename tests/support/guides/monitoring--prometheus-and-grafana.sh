# shellcheck shell=bash
only_tcp_on 127.0.0.1 > mainspring.conf
start_broker
for value in 21.5 22; do mosquitto_pub -q 1 -t plant/oven/temp -m $value; done
#run curl
mainspring stop
