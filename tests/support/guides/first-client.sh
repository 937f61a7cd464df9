# shellcheck shell=bash
# The packaged service has its own data directory.
unset MAINSPRING_NODE__DATA_DIR
#run apt-get install
prints 'Connection Refused: not authorised' mosquitto_pub -t plant/plc7/temperature -m 21.5
retry prints 'connect_refused reason=no_credentials' journalctl -u mainspring -o cat
#run mainspring ctl admit
#run as_scada=
#run cat /var/lib/mainspring
#run mosquitto_pub
#run systemctl stop
