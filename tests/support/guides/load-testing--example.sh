# shellcheck shell=bash
PATH=$TOOLS:$PATH
only_tcp_on 127.0.0.1 > mainspring.conf
start_broker
#run mainspring-bench scenario
mainspring stop
