# shellcheck shell=bash
start_broker
test -s data/initial_admin_password
#run mainspring ctl admins add
#append mainspring.conf dashboard.listeners
mainspring stop
start_broker
await_node 1
self_signed proxy.pem proxy.pem.key
printf 'global\n    maxconn 500\n' > haproxy.cfg
#append haproxy.cfg listen dashboard
haproxy -f haproxy.cfg > haproxy.log 2>&1 &
proxy=$!
retry curl -fs --cacert proxy.pem https://localhost:8443/readyz
curl -fs --cacert proxy.pem https://localhost:8443/api/v5/login -H 'Content-Type: application/json' \
    -d '{"username": "shift", "password": "change-me-1"}' | grep '"role":"viewer"'
kill $proxy
mainspring stop
