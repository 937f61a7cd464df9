# shellcheck shell=bash
cat > mainspring.conf <<EOF
${EXAMPLE/topic = readings/topic = $HUB}
connectors.azure_event_hub_producer.plant { $SIMULATOR }
connectors.azure_event_hub_producer.plant.bootstrap_hosts = "127.0.0.1:1"
EOF
start_broker
mainspring ctl admit press --password change-me
#run mosquitto_pub
retry prints '"status":"disconnected"' api /actions/azure_event_hub_producer:readings
#append mainspring.conf connectors.azure_event_hub_producer.plant.bootstrap_hosts
sed -i "s/plant-west.servicebus.windows.net/$SECOND_NAMESPACE/" mainspring.conf
#run mainspring ctl conf reload
retry prints '"success":1' api /actions/azure_event_hub_producer:readings/metrics
#append shown.json {
mainspring stop
