# shellcheck shell=bash
export MAINSPRING_NODE__DATA_DIR=$PWD/cloud
#run (umask 077
retry mainspring ping
#run cat > nanomq.conf
retry prints '\bconnected\b' mainspring ctl --data edge federation
#run now=
retry prints 'state=disconnected.*up_backlog=[34]' mainspring ctl --data edge federation
#run mainspring -c cloud.conf
for action in readings messages; do
    retry prints '"aggregated_upload.success":[1-9]' api /actions/azure_data_lake:$action/metrics
done
mainspring stop --data edge
mainspring stop --data cloud
