# shellcheck shell=bash
#append press.csv Tag Name
#run mainspring ctl devices import
