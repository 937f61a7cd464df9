# shellcheck shell=bash
start_broker
#run mainspring ctl admit
mainspring stop
