# shellcheck shell=bash
self_signed broker.pem broker.key
cat > mainspring.conf <<'EOF'
authentication = [{ mechanism = password_based, backend = built_in_database }]
authorization.no_match = allow
listeners.ssl.default.ssl_options {
  certfile = "broker.pem", keyfile = "broker.key", cacertfile = "broker.pem"
  verify = verify_peer, fail_if_no_peer_cert = true
}
EOF
start_broker
mainspring ctl authn add-user password_based:built_in_database plc7 change-me
#run mainspring ctl doctor
mosquitto_pub -h localhost -p 8883 --cafile broker.pem -q 1 -t plant/plc7/temperature -m 21.5 || true
retry grep -q 'tls_handshake_failed.*peer did not return a certificate' broker.log
mosquitto_pub -i plc7 -u plc7 -P wrong -t plant/plc7/temperature -m 21.5 || true
retry grep -q 'connect_refused reason=bad_password listener=tcp:default clientid="plc7" username="plc7"' broker.log
retry prints 'authentication.refused.bad_password: 1' mainspring ctl broker metrics
for cause in tls_handshake_failed bad_password; do retry prints $cause mainspring ctl refusals; done
#run mainspring ctl refusals
#run mainspring ctl trace start
mosquitto_sub -i plc7 -u plc7 -P change-me -V 5 -t plant/plc7/cmd > /dev/null 2>&1 &
retry grep -qs SUBACK plc7.trace
mosquitto_pub -i plc7 -u plc7 -P change-me -t plant/plc7/temperature -m 21.5
retry grep -q 'connection_closing.*reason=discarded' plc7.trace
#run mainspring ctl trace stop
kill $! 2> /dev/null || true
mainspring stop
