# shellcheck shell=bash
kcat() { command kcat "${@/kafka.example.com:9092/$KAFKA}"; }
start_broker
#append mainspring.conf connectors.kafka_producer
sed -i "s/kafka.example.com:9092/$KAFKA/" mainspring.conf
#run mainspring ctl conf reload
mainspring stop
