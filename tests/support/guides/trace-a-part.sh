# shellcheck shell=bash
start_broker
#append mainspring.conf devices.press
#append mainspring.conf streams.enable
#append mainspring.conf connectors.azure_data_lake
#append mainspring.conf rule_engine.rules.hot
# shellcheck disable=SC2129 # the lines stand as in the guide
echo "connectors.azure_data_lake.lake { $SIMULATOR }" >> mainspring.conf
echo 'actions.azure_data_lake.parts.parameters.aggregation.max_records = 1' >> mainspring.conf    # in place of an hour's wait
echo 'devices.press.tags.torque.heartbeat = 100ms' >> mainspring.conf    # a heartbeat is no sample of the curve
sed -i "s/container = plant/container = $CONTAINER/; s/192.0.2.10:502/$PLC/" mainspring.conf
#run mainspring ctl conf reload
touch started    # the PLC waits for this
retry prints 4712 mainspring ctl streams read curves
retry prints '"aggregated_upload.success":2' api /actions/azure_data_lake:parts/metrics
#run mainspring ctl streams read _parts
mainspring ctl streams read alarms > alarms.txt
api '/stream/curves/messages?key=4711' > dashboard.json    # what the stream's page plots
#append shown.json {
mainspring stop
