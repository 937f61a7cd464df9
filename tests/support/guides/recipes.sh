# shellcheck shell=bash
start_broker
#append recipes.csv article,force
#append mainspring.conf devices.press
use_local_paths mainspring.conf
sed -i "s/192.0.2.10:502/127.0.0.1:$PLC_PORT/" mainspring.conf
#run mainspring ctl conf reload
select_article() { mbpoll -0 -1 -o 10 -p "$PLC_PORT" -r 0 127.0.0.1 "$1"; }
retry prints 'Tag\(article, value=0' mainspring ctl devices list press
select_article 7
retry prints '"actions.success":1' api /rules/recipe/metrics
select_article 99
retry prints 'has no value' api /alarms
select_article 8
retry prints 'out_of_range: depth' api /alarms
#run mainspring ctl devices read
#run mainspring ctl devices write
mainspring stop
