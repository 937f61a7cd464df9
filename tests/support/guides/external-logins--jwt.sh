# shellcheck shell=bash disable=SC2154
start_broker
#append mainspring.conf authentication
use_local_paths mainspring.conf
#run openssl rand
may_publish_only_below plant/plc7 -u plc7 -P "$token"
mainspring stop
