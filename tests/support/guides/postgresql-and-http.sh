# shellcheck shell=bash
export PGHOST=127.0.0.1 PGDATABASE=plant PGUSER=mainspring PGPASSWORD=change-me
(umask 077; printf %s "$PGPASSWORD" > db-password)
#run psql
#append mainspring.conf connectors.pgsql
start_broker
#run mainspring ctl admit
retry prints '^2$' psql -At -c 'SELECT count(*) FROM readings'
#run psql
retry prints '"success": *1' api /actions/http:overheated/metrics
mainspring stop
