#!/usr/bin/env bash
#
# package.sh ARCH FOLDER - packs FOLDER/mainspring-edge as a .deb, and as the root of an image in FOLDER/image.

set -euo pipefail
umask 022

arch=$1
folder=$2
here=$(dirname "${BASH_SOURCE[0]}")
source=$here/../../..
version=$(sed -nE 's/^project\(mainspring VERSION ([0-9.]+).*/\1/p' "$source/CMakeLists.txt")

# The copyright files of the libraries that are inside the program.
install_licences() {
    local to=$1/usr/share/doc/mainspring-edge package notice

    install -D -m 644 "$source/LICENSE" "$to/copyright"
    for package in libc6-dev libssl-dev libevent-dev libwebsockets-dev libuv1-dev libjansson-dev libpcre2-dev \
        libcurl4-openssl-dev librocksdb-dev libraft-dev zlib1g-dev libcrypt-dev libargon2-dev libzstd-dev liblz4-dev \
        libsnappy-dev libbz2-dev libcap-dev libexpat1-dev libminizip-dev libjs-codemirror libjs-chart.js; do
        notice=$folder/libraries/usr/share/doc/$package/copyright    # of a package that was unpacked for a cross build
        [ -e "$notice" ] || notice=/usr/share/doc/$package/copyright
        [ ! -e "$notice" ] || install -m 644 "$notice" "$to/copyright.$package"
    done
    for notice in "$folder"/copyright.{open62541,raft}; do
        [ ! -e "$notice" ] || install -m 644 "$notice" "$to/"
    done
}

# A program for another architecture cannot run here, so its help texts are read from the file.
install_man_page() {
    local to=$1/usr/share/man/man1 command

    mkdir -p "$to"
    for command in start pub; do
        LC_ALL=C grep -azo -m 1 "Usage: mainspring-edge $command.*" "$folder/mainspring-edge"
    done | tr -d '\0' | "$here/../man/render" mainspring-edge | gzip -9n >"$to/mainspring-edge.1.gz"
}

make_deb() {
    local root=$folder/deb

    rm -rf "$root"
    install -D -m 755 "$folder/mainspring-edge" "$root/usr/bin/mainspring-edge"
    install -D -m 644 "$here/mainspring-edge.service" "$root/lib/systemd/system/mainspring-edge.service"
    install_licences "$root"
    install_man_page "$root"
    mkdir "$root/DEBIAN"
    cat >"$root/DEBIAN/control" <<END
Package: mainspring-edge
Version: $version
Architecture: $arch
Maintainer: ${DEB_MAINTAINER:-Mainspring project}
Section: net
Priority: optional
Depends: passwd
Recommends: ca-certificates, tzdata
Description: MQTT broker for gateways that reads NanoMQ's configuration
 One static file with a durable bridge queue. The service is not enabled on installation.
END
    # Only preinst can stop an upgrade before the old program is replaced, and it sees only the control files.
    install -m 755 "$folder/mainspring-edge" "$root/DEBIAN/program"
    install -m 755 "$here/preinst" "$root/DEBIAN/preinst"
    cat >"$root/DEBIAN/postinst" <<'END'
#!/bin/sh
set -e
getent passwd mainspring-edge >/dev/null ||
    useradd --system --user-group --home-dir /var/lib/mainspring-edge --shell /usr/sbin/nologin mainspring-edge
getent group dialout >/dev/null || groupadd --system dialout    # the service does not start without it
# `join` may run before the service's first start, and must find its data folder. An upgrade does not create the
# folder, because a broker that is started by hand would then leave its ./data.
if [ -z "$2" ] && [ ! -e /var/lib/mainspring-edge ]; then
    install -d -m 750 -o mainspring-edge -g "$(id -g mainspring-edge)" /var/lib/mainspring-edge
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    systemctl try-restart mainspring-edge.service
fi
END
    cat >"$root/DEBIAN/prerm" <<'END'
#!/bin/sh
set -e
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
    systemctl disable --now mainspring-edge.service
fi
END
    chmod 755 "$root/DEBIAN/postinst" "$root/DEBIAN/prerm"
    dpkg-deb --root-owner-group -Zgzip --build "$root" "$folder/mainspring-edge_${version}_$arch.deb" >/dev/null
}

make_image_root() {
    local root=$folder/image

    rm -rf "$root"
    install -D -m 755 "$folder/mainspring-edge" "$root/usr/bin/mainspring-edge"
    install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/ca-certificates.crt"
    install -d "$root/var/lib/mainspring-edge" "$root/var/log" "$root/usr/share/zoneinfo"
    zic -b slim -d "$root/usr/share/zoneinfo" /usr/share/zoneinfo/tzdata.zi
    install -d -m 1777 "$root/tmp"
    ln -s mainspring-edge "$root/usr/bin/nanomq"
    ln -s mainspring-edge "$root/usr/bin/nanomq_cli"
    install_licences "$root"
}

make_deb
make_image_root
