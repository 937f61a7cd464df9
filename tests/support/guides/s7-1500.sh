# shellcheck shell=bash disable=SC2317
only_tcp_on 127.0.0.1 > mainspring.conf
#append mainspring.conf devices.press
sed -i "s/192.0.2.10:4840/$PLC/" mainspring.conf
(umask 077; printf %s "$PLC_PASSWORD" > press-password)
start_broker
retry prints state=offline mainspring ctl devices list
mainspring() { command mainspring "$@" | sed "s/$PLC/192.0.2.10:4840/"; }
#run mainspring ctl devices list
unset -f mainspring
#run mainspring ctl devices trust
#run mainspring ctl devices browse
#run mosquitto_sub
mainspring stop
