#!/bin/sh
# check.sh REVISION|unchecked chain|bundle
# The init container of a broker pod, and the hook before an upgrade. Checks the settings, and puts those to use into /opt/emqx/run.
set -eu
umask 027

new=/opt/emqx/etc/emqx.conf run=/opt/emqx/run kept=/opt/emqx/data/checked

# The container runtime would create this mount point of export.stagingSize for root, and exports would fail once the volume is gone.
mkdir -p /opt/emqx/data/backup

# Of a chain only the device CA is trusted, because the CAs above it sign other things too.
[ "$2" != chain ] || sed '/END CERTIFICATE/q' /opt/emqx/secrets/devices/ca.crt >$run/device-ca.crt
cat $new >$run/emqx.conf
# The settings include this file, which only a pod with zones has by now.
[ -e $run/zone.conf ] || : >$run/zone.conf

if [ "$1" = unchecked ]; then
    rm -f $kept.conf $kept.revision
    exit 0
fi
# A pod checks a revision once: a file that breaks later must not keep all pods from serving.
[ "$1" != "$(cat $kept.revision 2>/dev/null)" ] || exit 0

# The empty data folder leaves out the settings that were made through the API, which can be repaired only while the nodes run.
mkdir -p /tmp/check
echo "checking the chart's settings alone, without those of the API and ctl, such as admitted clients"
if mainspring check -c /etc/mainspring/mainspring.conf --data /tmp/check; then
    { cat $new >$kept.part && mv $kept.part $kept.conf && echo "$1" >$kept.revision; } || echo "the settings could not be kept"
    exit 0
fi

# The node keeps its votes, so that the quorum survives the restart of another pod. A listener that cannot open keeps it unready,
# which stops the rollout and raises an alarm.
[ -f $kept.conf ] || exit 1
echo "this pod starts with its previous settings, and stays unready"
cat $kept.conf - >$run/emqx.conf <<END
listeners.ssl.new_settings_failed_the_check {
  bind = "127.0.0.1:18086"
  ssl_options.certfile = "/see/the/log/of/the/container/check"
}
END
