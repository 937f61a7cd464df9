# shellcheck shell=bash
cat > mainspring.conf <<EOF
listeners { tcp.default.enable = false, ws.default.enable = false, wss.default.enable = false }
federation.accept.up = ["plant/\${site}/#"]
federation.fleet {
  server = "localhost:8883"
  signing_keys = ["$(mainspring sign key fleet.key)"]
  bundle_secret = "$(mainspring sign secret bundle.secret)"
}
EOF
cat > nanomq.conf <<'EOF'
listeners.tcp.bind = "127.0.0.1:1883"
mainspring.dashboard.listeners.http.bind = "127.0.0.1:18093"    # only because the cloud has 18083 on this machine
EOF
start_gateway() {    # start_gateway FOLDER OPTIONS_OF_INVITE...
    token=$(mainspring ctl sites invite basel "${@:2}" | grep -o 'ms1_[^ ]*' | head -1)
    mainspring edge join "$token" --conf nanomq.conf --data "$1" > "$1.log" 2>&1
    mainspring edge start --conf nanomq.conf --data "$1" >> "$1.log" 2>&1 &
}

start_broker
start_gateway first --var "plc=$PLC_URL"
first=$!
#run openssl req
retry prints '\breleased\b' mainspring ctl rollouts list
retry prints '\bonline\b' mainspring ctl --site basel devices list
kill "$first"; wait "$first"
start_gateway spare --replace
grep "This gateway admits no MQTT client until it has the site's bundles." spare.log
retry prints '\bonline\b' mainspring ctl --site basel devices list
mapfile -t running < <(jobs -p)
kill "${running[@]}"
