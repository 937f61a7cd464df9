# shellcheck shell=bash
# Part of ./dev: the steps of ./dev dist, after the builds.

DIST=build/dist

dist_version() { sed -n 's/^version: *//p' conf/deploy/helm/mainspring/Chart.yaml; }

# write_sbom ARTEFACT [OPTION...]
write_sbom() {
    "$PYTHON" -B conf/deploy/sbom/sbom.py --version "$(dist_version)" "$@" >>"$DIST/pending-updates.txt"
}

# check_open62541 VERSION: build.sh falls back to an older version when Debian's mirrors no longer have the newest.
check_open62541() {
    dpkg --compare-versions "$1" ge "$LAST_OPEN62541" ||
        die "a release needs open62541 $LAST_OPEN62541 or later, and this build has ${1:-none}. Add Debian's newest to conf/deploy/open62541/build.sh"
}

dist_broker() {
    local broker=build/release/mainspring tools=(build/release/mainspring-{bench,modbus,plantsim}) chart
    local offered=build/release/offered-packages

    chart=$DIST/mainspring-$(dist_version).tgz
    cp build/package/*.deb build/image/mainspring.tar "$DIST"
    tar -C conf/deploy/helm --dereference -czf "$chart" mainspring
    apt_get update --error-on=any
    apt-cache dumpavail >$offered
    write_sbom "$DIST"/mainspring_*.deb --offered $offered --programs $broker
    write_sbom "$DIST"/mainspring-tools_*.deb --offered $offered --programs "${tools[@]}"
    write_sbom "$DIST/mainspring.tar" --offered $offered --image --programs $broker "${tools[@]}"
    write_sbom "$DIST"/mainspring-dbgsym_*.deb
    write_sbom "$chart"
}

# dist_static_file ARCH
dist_static_file() {
    local arch=$1 folder=build/edge-$1

    [ "$arch" != "$(dpkg --print-architecture)" ] || folder=build/edge
    check_open62541 "$(conf/deploy/open62541/build.sh --version "$folder/copyright.open62541")"
    cp "$folder/mainspring-edge" "$DIST/mainspring-edge-$arch"
    cp "$folder/mainspring-edge_$(dist_version)_$arch.deb" "$DIST"
    conf/deploy/edge/libraries.sh "$arch" "$folder/libraries" --offered >"$folder/offered-packages"
    write_sbom "$DIST/mainspring-edge-$arch" --offered "$folder/offered-packages" --notices --programs "$folder/mainspring-edge"
    write_sbom "$DIST"/mainspring-edge_*_"$arch.deb" --programs "$folder/mainspring-edge"
}

# A trial signature, so that a wrong or expired key is reported before the builds.
check_signing_key() {
    need gpg gpg-agent
    gpg --local-user "$1" --detach-sign --output - /dev/null >/dev/null ||
        die "GnuPG cannot sign with the key \"$1\"; gpg --list-secret-keys shows your keys"
}

# write_checksums KEY: with an empty KEY they are not signed.
write_checksums() {
    (cd "$DIST" && sha256sum mainspring* pending-updates.txt >SHA256SUMS)
    if [ -n "$1" ]; then
        gpg --local-user "$1" --armor --detach-sign "$DIST/SHA256SUMS"
    else
        say "$DIST/SHA256SUMS is not signed; ./dev dist --sign KEY signs it"
    fi
}

print_pending_updates() {
    if [ -s "$DIST/pending-updates.txt" ]; then
        say "Debian has updates for these components (docs/internals/deployment.md says how to take them)"
        cat "$DIST/pending-updates.txt"
    else
        say "no Debian update is pending"
    fi
}
