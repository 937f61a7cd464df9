# shellcheck shell=bash
cp "$PLC_CERTIFICATE" plc.pem
start_broker
#append device.conf devices.press
sed -i "s/192.0.2.10:4840/127.0.0.1:$PORT/; s/change-me/$PLC_PASSWORD/" device.conf
reload_after_subscription
#run mainspring ctl conf reload
mainspring stop
