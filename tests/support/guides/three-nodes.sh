# shellcheck shell=bash
add_host_addresses
#run openssl req
self_signed broker.pem broker.key IP:192.0.2.1,IP:192.0.2.2,IP:192.0.2.3
cp broker.pem ca.pem
#append host.conf node.name
cat >> host.conf <<'EOF'
cluster.link.bind = "0.0.0.0:4370"
listeners.ssl.default.bind = "0.0.0.0:8883"
dashboard.listeners.http.bind = "0.0.0.0:18083"
EOF
for n in 1 2 3; do
    sed "s/@192.0.2.1/@192.0.2.$n/; s/node1/node$n/g; s/0\.0\.0\.0/192.0.2.$n/" host.conf > node$n.conf
    use_local_paths node$n.conf
    mainspring check -c node$n.conf
    # The package has already run a single broker.
    on_node $n
    start_broker
    mainspring stop
    mv data$n/store store$n.single
done
for n in 1 2 3; do start_node $n; done
for n in 1 2 3; do await_node $n; done
on_node 1
retry prints 'node1.*node2.*node3.*stopped_nodes' mainspring ctl cluster status
#run mainspring ctl cluster status
log_in() {
    curl -fs --noproxy '*' --cacert ca.pem https://192.0.2.1:18084/api/v5/login -H 'Content-Type: application/json' \
        -d "{\"username\": \"admin\", \"password\": \"$(cat data?/initial_admin_password)\"}"
}
retry log_in    # the nodes remove the single brokers' password files
#run login=
retry prints scada mainspring ctl --data data3 admitted list
pid=$(mainspring pid)
kill -9 "$pid"
#run mosquitto_sub
wait "$pid" || true
start_node 1
await_node 1
stop_nodes
