# shellcheck shell=bash
start_broker
#append mainspring.conf connectors.azure_event_hub_producer
echo "connectors.azure_event_hub_producer.plant { $SIMULATOR }" >> mainspring.conf
sed -i "s/topic = readings/topic = $HUB/" mainspring.conf
#run mainspring ctl conf reload
retry prints '"success":1' api /actions/azure_event_hub_producer:readings/metrics
#append shown.json {
mainspring stop
