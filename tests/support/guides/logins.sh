# shellcheck shell=bash disable=SC2317
touch acl.conf
start_broker
#append users.csv user_id
#append mainspring.conf authentication
use_local_paths mainspring.conf
#append acl.conf {allow
#run mainspring ctl conf reload
may_publish_only_below plant/plc7 -u plc7 -P change-me-7
prints 'Not authorized' mosquitto_pub -V 5 -q 1 -u scada -P change-me-s -t plant/plc7/temperature -m 1
prints '^allow' mainspring ctl acl explain --username scada --ip 10.1.2.3 publish plant/plc7/cmd
prints '^deny' mainspring ctl acl explain --username scada --ip 10.2.2.3 publish plant/plc7/cmd
mainspring() { command mainspring "$@" | sed 's|^\./|/etc/mainspring/|'; }
#run mainspring ctl acl explain
unset -f mainspring
mainspring stop
