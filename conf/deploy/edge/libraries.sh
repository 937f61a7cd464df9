#!/usr/bin/env bash
#
# libraries.sh ARCH FOLDER - prepares the static libraries that Debian does not ship in a usable form.
#
# FOLDER/usr gets libwebsockets with its libuv loop built in (Debian's archive loads that loop with dlopen) and libcurl
# for HTTP only (Debian's archive needs libraries that have no archive). Both come from Debian's source packages. For
# another architecture than the machine's, FOLDER also gets Debian's -dev packages of that architecture, unpacked.
# apt runs with a private state folder, so the script needs no root and changes nothing on the system.

set -euo pipefail

arch=$1
root=$(realpath -m "$2")
work=$root/work

DEV_PACKAGES=(libevent-dev libssl-dev libuv1-dev libjansson-dev libpcre2-dev librocksdb-dev libraft-dev zlib1g-dev
    libcrypt-dev libargon2-dev libzstd-dev liblz4-dev libsnappy-dev libbz2-dev)

APT_OPTIONS=(-o Dir::Etc::SourceParts=/dev/null -o Dir::Etc::SourceList="$work/sources/main.list"
    -o Dir::State::Lists="$work/lists" -o Dir::State::status=/dev/null -o Dir::Cache="$work/cache"
    -o APT::Architecture="$arch" -o APT::Architectures="$arch" -o APT::Sandbox::User="$(id -un)" -o Debug::NoLocking=1)

private_apt() {
    apt-get -qq "${APT_OPTIONS[@]}" "$@" </dev/null
}

# The machine's own Debian mirrors, with their source packages.
read_package_lists() {
    local uri release

    mkdir -p "$work/sources" "$work/lists/partial" "$work/cache"
    # shellcheck disable=SC2016 # apt expands these names
    apt-get indextargets --format '$(REPO_URI) $(RELEASE)' 'Origin: Debian' 'Component: main' | sort -u |
        while read -r uri release; do
            printf 'deb %s %s main\ndeb-src %s %s main\n' "$uri" "$release" "$uri" "$release"
        done >"$work/all.list"
    [ -s "$work/all.list" ] || { echo "apt knows no Debian mirror: run apt-get update" >&2; exit 1; }
    mv "$work/all.list" "$work/sources/main.list"
    private_apt update
}

unpack_foreign_packages() {
    local deb

    private_apt download "${DEV_PACKAGES[@]}"
    for deb in ./*.deb; do
        dpkg-deb -x "$deb" "$root"
    done
    find "$root/usr/lib" -name '*.so*' -delete
}

write_toolchain() {
    local triplet=$1

    {
        if [ "$arch" != "$(dpkg --print-architecture)" ]; then
            echo "set(CMAKE_SYSTEM_NAME Linux)"
            echo "set(CMAKE_SYSTEM_PROCESSOR ${triplet%%-*})"
            echo "set(CMAKE_LIBRARY_ARCHITECTURE $triplet)"
            echo "set(CMAKE_FIND_ROOT_PATH \"$root\" /usr/$triplet)"
            echo "set(CMAKE_FIND_ROOT_PATH_MODE_LIBRARY ONLY)"
            echo "set(CMAKE_FIND_ROOT_PATH_MODE_INCLUDE ONLY)"
            echo "set(ENV{PKG_CONFIG_LIBDIR} \"$root/usr/lib/$triplet/pkgconfig\")"
            echo "set(ENV{PKG_CONFIG_SYSROOT_DIR} \"$root\")"
        fi
        echo "set(CMAKE_C_COMPILER $triplet-gcc)"
        echo "set(CMAKE_PREFIX_PATH \"$root/usr\")"
        echo "set(CMAKE_C_STANDARD_INCLUDE_DIRECTORIES \"$root/usr/include\" \"$root/usr/include/$triplet\")"
        echo "set(CMAKE_EXE_LINKER_FLAGS_INIT \"-L$root/usr/lib -L$root/usr/lib/$triplet\")"
        echo "set(CMAKE_C_FLAGS_INIT \"-ffunction-sections -fdata-sections -isystem $root/usr/include -isystem $root/usr/include/$triplet\")"
    } >"$root/toolchain.cmake"
}

# The newest version that the mirror has. Some mirrors list the sources of security updates without carrying them.
download_source() {
    local version

    rm -f "$1"_*
    for version in $(apt-cache "${APT_OPTIONS[@]}" showsrc "$1" |
        sed -n 's/^Version: //p' | sort -uVr); do
        private_apt source --download-only "$1=$version" >/dev/null && echo "$1 $version" | tee -a "$root/versions" && return 0
        echo "warning: the mirror lacks the source of $1 $version; trying an older one, which lacks its fixes" >&2
    done
    exit 1
}

# build_source_package NAME CMAKE-OPTION...
build_source_package() {
    local name=$1
    shift

    [ ! -e "$root/$name.done" ] || return 0
    rm -rf "${work:?}/$name" "$work/$name-build"
    download_source "$name"
    dpkg-source --no-check -q -x "$name"_*.dsc "$name" >/dev/null
    cmake -S "$name" -B "$name-build" -G Ninja --toolchain "$root/toolchain.cmake" -DCMAKE_BUILD_TYPE=MinSizeRel \
        -DCMAKE_INSTALL_PREFIX="$root/usr" -DCMAKE_INSTALL_LIBDIR=lib -Wno-dev "$@" >"$name.log" 2>&1 &&
        cmake --build "$name-build" --target install >>"$name.log" 2>&1 && touch "$root/$name.done" && return 0
    tail -40 "$name.log" >&2
    exit 1
}

case $arch in
    amd64) triplet=x86_64-linux-gnu libraries=/usr/lib/$triplet ;;
    arm64) triplet=aarch64-linux-gnu libraries=/usr/lib/$triplet ;;
    *) echo "unknown architecture $arch: use amd64 or arm64" >&2; exit 2 ;;
esac

[ ! -e "$root/done" ] || exit 0
mkdir -p "$work"
cd "$work"
read_package_lists
if [ "$arch" != "$(dpkg --print-architecture)" ]; then
    unpack_foreign_packages
    libraries=$root$libraries
fi
mkdir -p "$root/usr/lib"
ln -sf "$libraries/libuv_a.a" "$root/usr/lib/libuv.a"
write_toolchain "$triplet"

build_source_package libwebsockets -DLWS_WITH_SHARED=OFF -DLWS_WITH_EVLIB_PLUGINS=OFF -DLWS_WITH_LIBUV=ON \
    -DLWS_LIBUV_LIBRARIES="$libraries/libuv_a.a" -DLWS_LIBUV_INCLUDE_DIRS="$root/usr/include" -DLWS_WITHOUT_CLIENT=ON \
    -DLWS_WITHOUT_EXTENSIONS=ON -DLWS_WITH_HTTP2=ON -DLWS_IPV6=ON -DLWS_WITHOUT_TESTAPPS=ON -DLWS_WITH_LIBCAP=OFF \
    -DLWS_HAVE_LIBCAP=0 -DLWS_HAVE_SYS_CAPABILITY_H=0 -DDISABLE_WERROR=ON
# Without a bundle of its own, curl trusts what OpenSSL trusts (broker/edge/static_start.c).
build_source_package curl -DHTTP_ONLY=ON -DBUILD_SHARED_LIBS=OFF -DBUILD_CURL_EXE=OFF -DBUILD_TESTING=OFF \
    -DCURL_USE_LIBSSH2=OFF -DUSE_LIBIDN2=OFF -DCURL_USE_LIBPSL=OFF -DCURL_ZLIB=OFF -DCURL_DISABLE_LDAP=ON \
    -DENABLE_MANUAL=OFF -DCURL_CA_BUNDLE=none -DCURL_CA_PATH=none -DCURL_CA_FALLBACK=ON
# curl lists the shared libraries of the compiler and of OpenSSL there.
sed -i 's/ -lcurl .*/ -lcurl/; /^Libs.private/d' "$root/usr/lib/pkgconfig/libcurl.pc"
touch "$root/done"
