#!/usr/bin/env bash
#
# install-packages.sh PACKAGE... - installs Debian packages, and leaves their services stopped and disabled. It needs root.
#
# The tests start databases and brokers themselves, in folders of their own. A service that the machine had before is neither
# stopped, restarted nor disabled. DPKG_ROOT names another root than /.

set -euo pipefail
shopt -s nullglob

root=${DPKG_ROOT:-}
policy=$root/usr/sbin/policy-rc.d
export DEBIAN_FRONTEND=noninteractive MAINSPRING_INSTALLS=yes

# The policy applies only to this script's own children, so it is harmless if a power cut leaves it behind.
write_policy() {
    # shellcheck disable=SC2016 # the policy expands the variable
    printf '#!/bin/sh\n[ -z "$MAINSPRING_INSTALLS" ] || exit 101\n' >"$policy"
    chmod 755 "$policy"
}

is_new_service() {
    local target

    target=$(readlink "$1") && ! grep -qxF -- "${target##*/}" <<<"$services_before"
}

disable_new_services() {
    local link

    for link in "$root"/etc/systemd/system/*.{wants,requires}/*; do
        if is_new_service "$link"; then rm "$link"; fi
    done
    for link in "$root"/etc/rc[2-5].d/S*; do
        if is_new_service "$link"; then mv "$link" "${link%/*}/K${link##*/S}"; fi
    done
}

finish() {
    local status=$?

    trap '' INT TERM HUP
    # Otherwise the next use of apt would configure the unpacked packages, and start their services.
    if [ $status != 0 ] && ! dpkg --configure --pending >/dev/null 2>&1 </dev/null; then
        echo "dev: \"dpkg --configure --pending\" failed, so packages may be unconfigured. Run it as root to see why." >&2 || true
    fi
    disable_new_services
    if grep -qs MAINSPRING_INSTALLS "$policy"; then rm "$policy"; fi
}

services_before=$(find "$root"/{etc,lib,usr/lib}/systemd/system "$root"/etc/{init.d,rc?.d} -printf '%f\n%l\n' 2>/dev/null | sed 's|.*/||') || true
trap finish EXIT
trap 'exit 130' INT TERM HUP
trap : PIPE    # the same signal may have ended the reader of the output
[ -e "$policy" ] || write_policy
apt-get -qq -o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=120 install -y --no-install-recommends "$@" >/dev/null </dev/null
