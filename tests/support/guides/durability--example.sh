# shellcheck shell=bash
systemctl() { mainspring stop; start_broker; }
start_broker
#run mainspring ctl admit
mainspring stop
