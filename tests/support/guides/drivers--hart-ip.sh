# shellcheck shell=bash
start_broker
#append device.conf devices.tank
sed -i "s/192.0.2.12:5094/127.0.0.1:$PORT/" device.conf
reload_after_subscription
#run mainspring ctl conf reload
mainspring stop
