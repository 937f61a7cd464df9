# shellcheck shell=bash
start_broker
#append mainspring.conf rule_engine.rules
#run mainspring ctl conf reload
#run mosquitto_pub
#run as_display=
#append mainspring.conf schema_validation
#run mainspring ctl conf reload
#run echo
mainspring stop
