# shellcheck shell=bash
echo 'streams.enable = true' > mainspring.conf
start_broker
#run mainspring ctl streams create
mainspring stop
