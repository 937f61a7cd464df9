# shellcheck shell=bash
start_broker
#append mainspring.conf authentication
#append answer.json {"result"
#run mainspring ctl conf reload
may_publish_only_below plant/plc7 -u plc7 -P change-me

# The page's way to keep the clients of `ctl admit`.
mv mainspring.conf http.conf
touch mainspring.conf
mainspring ctl conf reload
mainspring ctl admit scada --password change-me
sed 's/^authentication = \[/&{ mechanism = password_based, backend = built_in_database }, /' http.conf > mainspring.conf
prints 'ctl conf remove authentication' mainspring ctl conf reload
mainspring ctl conf remove authentication
may_publish_only_below plant/scada -u scada -P change-me
may_publish_only_below plant/plc7 -u plc7 -P change-me
mainspring stop
