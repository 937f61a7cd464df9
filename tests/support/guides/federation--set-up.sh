# shellcheck shell=bash
# Node 1 is the site, and node 2 the cloud, whose clients use port 1884.
self_signed broker.pem broker.key
cp broker.pem ca.pem
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=basel -out basel.pem -keyout basel.key
cp basel.pem sites-ca.pem
#append node1.conf federation.links
#append node2.conf listeners.ssl
sed -i s/mqtt.example.com/localhost/ node1.conf
only_tcp_on 0.0.0.0 >> node1.conf
echo 'listeners { tcp.default.bind = 1884, ws.default.enable = false }, dashboard.listeners.http.bind = 0' >> node2.conf
for n in 2 1; do
    start_node $n
    on_node $n
    retry mainspring ping
done
#run mainspring ctl admit oven
on_node 2
mosquitto_sub() { command mosquitto_sub -p 1884 "$@"; }
#run mainspring ctl admit historian
for n in 1 2; do mainspring stop --data data$n; done
