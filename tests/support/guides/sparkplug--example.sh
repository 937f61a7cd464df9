# shellcheck shell=bash
start_broker
#append mainspring.conf rule_engine
#run mainspring ctl conf reload
mainspring stop
