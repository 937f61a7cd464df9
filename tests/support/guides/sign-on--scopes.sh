# shellcheck shell=bash
start_broker
#run key=
mainspring stop
