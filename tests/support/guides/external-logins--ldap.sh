# shellcheck shell=bash
printf %s "$LDAP_PASSWORD" > ldap-password
start_broker
#append mainspring.conf authentication
use_local_paths mainspring.conf
sed -i "s|ldap.example.com:636\",|$LDAP\", ssl.cacertfile = \"$LDAP_CA\",|; s/cn=broker/cn=admin/; s/dc=example,dc=com/dc=test/" mainspring.conf
#run mainspring ctl conf reload
may_publish_only_below plant/plc7 -u plc7 -P change-me
mainspring stop
