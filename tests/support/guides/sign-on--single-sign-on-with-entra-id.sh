# shellcheck shell=bash
start_broker
#append mainspring.conf dashboard.sso.oidc
sed -i "s|https://login.microsoftonline.com/TENANT-ID/v2.0|$ISSUER|" mainspring.conf
#run mainspring ctl conf reload
mainspring stop
