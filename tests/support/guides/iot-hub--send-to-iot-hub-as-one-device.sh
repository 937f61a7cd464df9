# shellcheck shell=bash
start_broker
#append mainspring.conf connectors.azure_iot_hub
echo "connectors.azure_iot_hub.gateway { $SIMULATOR }" >> mainspring.conf
echo "$CONNECTION_STRING" > iot-hub.txt
use_local_paths mainspring.conf
#run mainspring ctl conf reload
retry prints '"success":1' api /actions/azure_iot_hub:readings/metrics
#append shown.json {
mainspring stop
