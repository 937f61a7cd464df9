# shellcheck shell=bash
add_host_addresses
#run openssl rand
#append node1.conf # mainspring.conf on 192.0.2.1
#append node2.conf # mainspring.conf on 192.0.2.2
#append node3.conf # mainspring.conf on 192.0.2.3
for n in 1 2 3; do
    echo "cluster.link.bind = \"$NETWORK.$n:4370\", dashboard.listeners.http.bind = \"$NETWORK.$n:18083\"" >> node$n.conf
    only_tcp_on "$NETWORK.$n" >> node$n.conf
    use_local_paths node$n.conf
    start_node $n
done
for n in 1 2 3; do await_node $n; done
on_node 1
retry prints 'node1.*node2.*node3.*stopped_nodes' mainspring ctl cluster status
#run mainspring ctl cluster status
mainspring stop --data data3
retry prints 'stopped_nodes.*node3' mainspring ctl cluster status
set +e    # the answer "no" has the exit code 1
#run mainspring ctl cluster can-stop
set -e
for n in 1 2; do mainspring stop --data data$n; done
