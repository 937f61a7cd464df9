# shellcheck shell=bash
start_broker
#append device.conf devices.spindle
sed -i "s/192.0.2.13:7411/127.0.0.1:$PORT/" device.conf
reload_after_subscription
#run mainspring ctl conf reload
mainspring stop
