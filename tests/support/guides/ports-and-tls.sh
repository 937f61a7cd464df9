# shellcheck shell=bash
self_signed broker.pem broker.key
cp broker.pem ca.pem
start_broker
#append mainspring.conf listeners.tcp
#append mainspring.conf listeners.ssl
#append mainspring.conf listeners.wss
use_local_paths mainspring.conf
#run mainspring ctl conf reload
for port in 1884 1885 8883 8084; do retry prints ":$port " ss -ltn; done
#run mainspring ctl admit
for port in 1884 1885; do mosquitto_pub -h 127.0.0.1 -p $port -u plc7 -P change-me -q 1 -t plant/plc7/t -m 1; done
mosquitto_pub -h ::1 -p 1884 -u plc7 -P change-me -q 1 -t plant/plc7/t -m 1
curl -s --noproxy '*' --cacert ca.pem https://localhost:8084/mqtt
for port in 1883 8083; do retry prints 'Connection refused' mosquitto_pub -h 127.0.0.1 -p $port -t a -n; done
mainspring stop
