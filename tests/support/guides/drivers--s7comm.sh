# shellcheck shell=bash
start_broker
#append device.conf devices.oven
sed -i "s/192.0.2.11:102/127.0.0.1:$PORT/" device.conf
reload_after_subscription
#run mainspring ctl conf reload
mainspring stop
