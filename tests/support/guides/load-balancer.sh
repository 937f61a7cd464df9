# shellcheck shell=bash
# One node runs, so the balancer has to leave the other two out.
add_host_addresses
self_signed ca.pem broker.key IP:192.0.2.10
echo 'listeners.ssl.default { bind = "0.0.0.0:8883", ssl_options { certfile = ca.pem, keyfile = broker.key } }' > mainspring.conf
#append mainspring.conf listeners.ssl
sed -i s/0.0.0.0/192.0.2.2/ mainspring.conf
start_broker
mainspring ctl admit plc7 --password change-me
retry curl -fs --noproxy '*' http://192.0.2.2:18085/readyz
#append haproxy.cfg global
printf 'global\n    stats socket unix@stats.sock\n' >> haproxy.cfg
haproxy -f haproxy.cfg > haproxy.log 2>&1 &
proxy=$!
checks() { echo 'show stat' | python3 -c 'import socket; s = socket.socket(socket.AF_UNIX); s.connect("stats.sock"); s.send(input().encode() + b"\n"); print(s.makefile().read())'; }
for state in 'node1,.*,DOWN,' 'node3,.*,DOWN,' 'node2,.*,UP,.*L7OK'; do retry prints "$state" checks; done
#run mosquitto_pub
mosquitto_pub -A 192.0.2.3 -h 192.0.2.10 -p 8883 --cafile ca.pem -u plc7 -P wrong -t a -n || true
retry grep 'connect_refused.*192.0.2.3' broker.log
kill $proxy
mainspring stop
