# shellcheck shell=bash
add_host_addresses
only_tcp_on 192.0.2.1 > mainspring.conf
echo 'profile = legacy, dashboard.listeners.http.bind = 0' >> mainspring.conf
start_broker
#append nanomq.conf listeners.tcp
#run mainspring-edge start
#run mainspring-edge pub
mainspring stop --data edge
mainspring stop
