# shellcheck shell=bash
export PGHOST=127.0.0.1 PGDATABASE=plant PGUSER=mainspring PGPASSWORD=change-me
(umask 077; printf %s "$PGPASSWORD" > db-password)
#run psql
only_tcp_on 127.0.0.1 > mainspring.conf
#append mainspring.conf connectors.pgsql
start_broker
#run mosquitto_pub
retry prints '^2$' psql -At -c 'SELECT count(*) FROM readings'
[ "$(psql -At -c 'SELECT * FROM readings ORDER BY ts' | paste -sd ' ')" = 'oven|1|21.5 press|2|93.5' ]
retry prints '"success": *1' api /actions/http:overheated/metrics
mainspring stop
