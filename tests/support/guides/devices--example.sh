# shellcheck shell=bash
start_broker
retry prints ':5020 ' ss -ltn
#append mainspring.conf devices.press
sed -i s/192.0.2.10:502/127.0.0.1:5020/ mainspring.conf
#run mainspring ctl conf reload
mainspring stop
