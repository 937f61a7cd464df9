# shellcheck shell=bash disable=SC2034
# The brokers reach each other only on port 443. Their other listeners are on loopback, for the test's own clients.
add_host_addresses
local_only() { echo "listeners { tcp.default.bind = \"127.0.0.1:$1\", ws.default.enable = false }, dashboard.listeners.http.bind = 0"; }
cat > cloud.conf <<EOF
listeners.ssl.default.bind = "192.0.2.1:443"
federation { fleet.server = "192.0.2.1:443", accept.up = ["plant/\${site}/#"] }
$(local_only 1884)
EOF
mainspring -c cloud.conf --data cloud >> cloud.log 2>&1 &
retry mainspring ping --data cloud
TOKEN=$(mainspring ctl --data cloud sites invite basel)

#append mainspring.conf listeners.ssl
local_only 1885 >> mainspring.conf
#run mainspring join
start_broker

TOKEN=$(mainspring ctl sites invite line1)
echo 'listeners.tcp.bind = "127.0.0.1:1883"' > nanomq.conf
#run mainspring-edge join

MAINSPRING_NODE__DATA_DIR=$PWD/cloud
retry prints 'basel:line1.*state=connected.*alarm_count=0' mainspring ctl sites list
retry mainspring ctl --site basel:line1 clients list    # its first report follows the connection
#run mainspring ctl sites list

mosquitto_sub -p 1884 -c -i cloud -q 1 -t 'plant/#' -E
mosquitto_pub -q 1 -t plant/basel/line1/oven -m 21.5
[ "$(mosquitto_sub -p 1884 -c -i cloud -q 1 -t 'plant/#' -C 1)" = 21.5 ]
for folder in edge data cloud; do mainspring stop --data "$folder"; done
