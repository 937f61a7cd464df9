# shellcheck shell=bash
#run openssl req
#run cat > ca.cnf
#append mainspring.conf listeners
start_broker
as_scada=(-h localhost -p 8883 -V 5 --cafile ca.pem --cert scada.pem --key scada.key -i scada)
as_plc7=(-h localhost -p 8883 -V 5 --cafile ca.pem --cert plc7.pem --key plc7.key)
#run mosquitto_pub
prints 'Publish 1 failed: Not authorized' mosquitto_pub "${as_plc7[@]}" -q 1 -t plant/plc8/temperature -m 99
if mosquitto_pub -h localhost -p 8883 --cafile ca.pem -q 1 -t plant/plc7/temperature -m 99; then exit 1; fi
#run openssl ca
while mosquitto_pub "${as_plc7[@]}" -q 1 -t plant/plc7/temperature -m 22; do sleep 0.2; done
mosquitto_pub "${as_scada[@]}" -q 1 -t plant/plc8/cmd -m start
mainspring stop
