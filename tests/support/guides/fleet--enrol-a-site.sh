# shellcheck shell=bash disable=SC2034,SC2317
#append mainspring.conf federation.fleet.server
sed -i s/mqtt.example.com/localhost/ mainspring.conf
echo 'listeners { tcp.default.enable = false, ws.default.enable = false }, dashboard.listeners.http.bind = 0' >> mainspring.conf
start_broker
#append nanomq.conf auth
mainspring() { command mainspring "$@" | tee token; }
#run mainspring ctl sites invite
unset -f mainspring
TOKEN=$(cat token)
#run mainspring-edge join
retry prints 'alarm_count=' mainspring ctl sites list
#run mainspring ctl sites list
mainspring stop --data edge
mainspring stop
