#!/usr/bin/env bash
#
# build.sh [PROCESSOR [TOOLCHAIN]] - builds open62541, the library of the OPC UA driver, in build/open62541/PROCESSOR.
# build.sh --installed             - succeeds if a suitable open62541 is installed.
# build.sh --version [NOTICE]      - prints the version that this machine's builds link, or that a build's notice names.
#
# Debian 12 has no open62541, so the source comes from a later Debian release, through this machine's own Debian mirrors.
# apt checks it against the checksum below. The script needs no root and changes nothing on the system. Every preset and the
# static file link the one archive. PROCESSOR is what `uname -m` prints; another machine's needs a CMake toolchain file.
#
# Exit status: 0 the library is built; 3 no mirror has the source; any other is a failure.

set -euo pipefail

# The first version that a mirror has is used. Debian's testing release moves on, and Debian 13 keeps its version.
SOURCES=("1.4.18 fe4db1e13bb32c1030761efbdd5f917e616ae7b8c511787866ae846128c045ba"
    "1.4.11.1 2979c0f09b766fd6470bdf06c8500c90ed51327aae1c22af132641a44178b722")

# The driver uses the client's raw services, so most of the server is left out.
OPTIONS=(-DUA_ENABLE_ENCRYPTION=OPENSSL -DUA_NAMESPACE_ZERO=MINIMAL -DUA_MULTITHREADING=0 -DUA_FORCE_WERROR=OFF -DUA_LOGLEVEL=500
    -DUA_ENABLE_{PUBSUB,PUBSUB_INFORMATIONMODEL,SUBSCRIPTIONS_EVENTS,HISTORIZING,DA,DIAGNOSTICS,JSON_ENCODING}"=OFF"
    -DCMAKE_BUILD_TYPE=Release "-DCMAKE_C_FLAGS_RELEASE=-Os -g1 -DNDEBUG"
    -DCMAKE_POSITION_INDEPENDENT_CODE=ON -DCMAKE_INTERPROCEDURAL_OPTIMIZATION=OFF -DBUILD_SHARED_LIBS=OFF
    -DCMAKE_INSTALL_LIBDIR=lib -Wno-dev)

is_installed() {
    command -v pkg-config >/dev/null && pkg-config --exists 'open62541 >= 1.4.11' 'open62541 < 1.5' &&
        grep -qsE '^#define UA_ENABLE_ENCRYPTION_(OPENSSL|MBEDTLS)' "$(pkg-config --variable=includedir open62541)/open62541/config.h"
}

# Sets version and checksum to those of $work/source.tar.gz.
download_source() {
    local source

    for source in "${SOURCES[@]}"; do
        read -r version checksum <<<"$source"
        if "${script%/*}/../debian-download.sh" "main/o/open62541/open62541_$version.orig.tar.gz" "$checksum" "$work/source.tar.gz"; then
            return 0
        fi
    done
    return 1
}

# The licence asks that those who get the program are told where the library's source is.
write_notice() {
    local file

    cat <<END
This program contains open62541 $version, unchanged, under the Mozilla Public License 2.0.
Its source is open62541_$version.orig.tar.gz of Debian's source package open62541, with the SHA-256 checksum
$checksum.
The open62541 project also publishes it, at https://www.open62541.org.
END
    for file in AUTHORS LICENSE LICENSE-CC0 deps/README.md; do
        printf '\n---- %s\n\n' "$file"
        cat "$work/source/$file"
    done
    for file in "$work"/source/deps/*.[ch]; do    # small parts with licences of their own, which stand above their code
        sed '/^#/,$d' "$file" >"$work/head.txt"
        if grep -qi 'copyright\|licen[sc]e' "$work/head.txt"; then
            printf '\n---- deps/%s\n\n' "${file##*/}"
            cat "$work/head.txt"
        fi
    done
}

if [ "${1:-}" = --installed ]; then
    is_installed
    exit
fi

script=$(realpath "${BASH_SOURCE[0]}")
if [ "${1:-}" = --version ]; then
    if [ $# = 1 ] && is_installed; then exec pkg-config --modversion open62541; fi
    exec sed -nE '1s/.* open62541 ([0-9.]+), .*/\1/p' "${2:-${script%/*}/../../../build/open62541/$(uname -m)/copyright}"
fi
prefix=$(realpath -m "${script%/*}/../../../build/open62541/${1:-$(uname -m)}")
work=$prefix/work
hardening=${script%/*}/../hardening.cmake
state=$(printf '%s\n' "${SOURCES[@]}" "${OPTIONS[@]}" "$(cat "$hardening")" "$(gcc -dumpfullversion)" | sha256sum)

mkdir -p "$prefix"
exec 9>"$prefix.lock"
flock 9
[ "$(cat "$prefix/done" 2>/dev/null)" != "$state" ] || exit 0

rm -rf "$work"
mkdir -p "$work/source"
download_source || exit 3
echo "building open62541 $version"
tar -xzf "$work/source.tar.gz" -C "$work/source" --strip-components=1 --no-same-owner
rm -rf "${prefix:?}"/{done,include,lib}
# Without OPEN62541_VERSION the library would take its version from the tags of this repository.
{
    cmake -S "$work/source" -B "$work/objects" -G Ninja ${2:+--toolchain "$(realpath "$2")"} "${OPTIONS[@]}" -DCMAKE_PROJECT_INCLUDE="$hardening" \
        -DOPEN62541_VERSION="v$version" -DCMAKE_INSTALL_PREFIX="$prefix" -DCMAKE_C_COMPILER_LAUNCHER="$(command -v ccache || true)" &&
        cmake --build "$work/objects" --target install
} >"$work/build.log" 2>&1 || { tail -40 "$work/build.log" >&2; exit 1; }
write_notice >"$prefix/copyright"
rm -rf "$work" "$prefix/share"
echo "$state" >"$prefix/done"
