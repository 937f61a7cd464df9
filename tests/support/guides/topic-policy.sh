# shellcheck shell=bash
#append mainspring.conf topic_policy
only_tcp_on 127.0.0.1 >> mainspring.conf
cat >> mainspring.conf <<'EOF'
listeners.tcp.old_devices { bind = "127.0.0.1:1884", topic_policy.action = count }
rule_engine.rules.refusals {
  sql = """SELECT * FROM "$events/message_dropped" WHERE reason != 'no_subscribers'"""
  actions = [{ function = republish, args { topic = "audit/refused", qos = 1, retain = false, payload = "${reason} ${clientid} ${topic}" } }]
}
EOF
start_broker
mosquitto_sub -c -i historian -q 2 -t 'renata/#' -E
mosquitto_sub -c -i auditor -q 1 -t audit/refused -E
PLC=renata/itingen/cells/line1/plc/p7
mosquitto_pub -q 0 -t $PLC/temperature -m 21.5
mosquitto_pub -q 2 -t $PLC/cmd -m start
mosquitto_sub -c -i historian -q 2 -t 'renata/#' -C 2 -F 'QoS %q: %t %p' > received
grep -x "QoS 1: $PLC/temperature 21.5" received
grep -x "QoS 2: $PLC/cmd start" received
#run mosquitto_pub
mosquitto_pub -V 5 -i hmi -q 2 -r -t $PLC/cmd -m start
prints '"message":"topic_policy"' \
    curl -s --unix-socket data/ctl.sock http://node/api/v5/publish -H 'Content-Type: application/json' -d '{"topic": "test/x", "payload": "1"}'
mosquitto_pub -V 311 -i press3 -q 1 -t renata/itingen///plc// -m 1
mosquitto_sub -c -i auditor -q 1 -t audit/refused -C 4 | sort > refused
diff refused - <<'EOF'
qos_policy hmi renata/itingen/cells/line1/plc/p7/cmd
retain_policy hmi renata/itingen/cells/line1/plc/p7/cmd
topic_policy http_api test/x
topic_policy press3 renata/itingen///plc//
EOF
prints 'All subscription requests were denied' mosquitto_sub -q 0 -t $PLC/cmd -E
mosquitto_pub -p 1884 -V 5 -q 1 -t press3/temp -m 1
prints topic_policy.violations mainspring ctl broker metrics
mainspring stop
