# shellcheck shell=bash
start_broker
#append mainspring.conf connectors.azure_data_lake
echo "connectors.azure_data_lake.lake { $SIMULATOR }" >> mainspring.conf
echo 'actions.azure_data_lake.events.parameters.aggregation.max_records = 1' >> mainspring.conf    # in place of an hour's wait
sed -i "s/container = plant/container = $CONTAINER/" mainspring.conf
#run mainspring ctl conf reload
retry prints '"aggregated_upload.success":1' api /actions/azure_data_lake:events/metrics
#append shown.json {
mainspring stop
