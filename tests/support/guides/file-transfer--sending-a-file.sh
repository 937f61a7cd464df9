# shellcheck shell=bash
#append mainspring.conf file_transfer.enable
printf 'x,y\n1,2\n' > run-17.csv
start_broker
#run mainspring ctl admit
cd() { builtin cd "$MAINSPRING_NODE__DATA_DIR" || return; }
retry prints . find data -name run-17.csv -path '*/exports/*'
#run cd /var/lib/mainspring
cmp "$(find file_transfer/exports -name run-17.csv)" ../run-17.csv
mainspring stop
