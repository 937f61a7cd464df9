# shellcheck shell=bash
start_broker
mainspring ctl admit scada --topic 'plant/#' --password change-me
mosquitto_sub -u scada -P change-me -i scada -c -q 1 -t 'plant/#' -E
#run key=
prints 'plant/note hello' mosquitto_sub -u scada -P change-me -i scada -c -q 1 -t 'plant/#' -v -C 1
mainspring stop
