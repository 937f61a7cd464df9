#!/usr/bin/env bash
#
# libraries.sh ARCH FOLDER - prepares the static libraries that Debian does not ship in a usable form.
# libraries.sh ARCH FOLDER --offered - prints the current package list of the Debian release that they come from.
#
# FOLDER/usr/lib gets
#   libwebsockets-uv.a   the libuv loop for Debian's libwebsockets.a, which Debian ships as a shared plugin only
#   libcurl.a            for HTTP only, because Debian's archive needs libraries that have no archive
# For another architecture than the machine's, FOLDER also gets Debian's -dev packages of that architecture, unpacked.
#
# Times pass through the interfaces of libevent and OpenSSL, so their archives must have the program's 64-bit time_t. On armhf,
# Debian has that from release 13 on. So armhf takes all packages from Debian 13, the C and C++ runtime libraries too, whichever
# release this machine runs, and only the compiler is this machine's.
# GCC 16 compiles for amd64, and clang 22 for ARM. The C++ and compiler run-time libraries are always Debian's, like RocksDB.
# With Debian 13's libraries, libwebsockets.a is built from source, with the loop inside, and raft comes from Debian 12.
#
# apt runs with a private state folder, so the script needs no root and changes nothing on the system.

set -euo pipefail

arch=$1
root=$(realpath -m "$2")
work=$root/work
here=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
hardening=$here/../hardening.cmake

DEV_PACKAGES=(libevent-dev libssl-dev libuv1-dev libjansson-dev libpcre2-dev librocksdb-dev zlib1g-dev
    libcrypt-dev libargon2-dev libzstd-dev liblz4-dev libsnappy-dev libbz2-dev libcap-dev libexpat1-dev libminizip-dev)

APT_OPTIONS=(-o Dir::Etc::SourceParts=/dev/null -o Dir::Etc::SourceList="$work/sources/main.list"
    -o Dir::State::Lists="$work/lists" -o Dir::State::status=/dev/null -o Dir::Cache="$work/cache"
    -o APT::Architecture="$arch" -o APT::Architectures="$arch" -o APT::Sandbox::User="$(id -un)" -o Debug::NoLocking=1)

private_apt() {
    apt-get -qq "${APT_OPTIONS[@]}" "$@" </dev/null
}

# debian_mirrors [APT OPTION...]
debian_mirrors() {
    # shellcheck disable=SC2016 # apt expands these names
    apt-get "$@" indextargets --format '$(REPO_URI) $(RELEASE)' 'Origin: Debian' 'Component: main' | sort -u
}

# The machine's own Debian mirrors, with their source packages. $pinned_release replaces the name of the machine's release.
read_package_lists() {
    local uri release own_lists=()

    mkdir -p "$work/sources" "$work/lists/partial" "$work/own-lists/partial" "$work/cache"
    if [ -z "$(debian_mirrors)" ]; then    # container images come without package lists
        own_lists=(-o Dir::State::Lists="$work/own-lists" -o Dir::Cache="$work/cache" -o APT::Sandbox::User="$(id -un)"
            -o Debug::NoLocking=1)
        apt-get -qq "${own_lists[@]}" update </dev/null
    fi
    debian_mirrors "${own_lists[@]}" |
        while read -r uri release; do
            [ -z "$pinned_release" ] || release=$pinned_release${release#"${release%%-*}"}    # keeps a suffix such as -security
            printf 'deb %s %s main\ndeb-src %s %s main\n' "$uri" "$release" "$uri" "$release"
        done | sort -u >"$work/all.list"
    [ -s "$work/all.list" ] || { echo "apt's sources name no Debian mirror" >&2; exit 1; }
    mv "$work/all.list" "$work/sources/main.list"
    private_apt update "$@"
}

unpack_foreign_packages() {
    local deb

    rm -f ./*.deb
    private_apt download "${DEV_PACKAGES[@]}"
    for deb in ./*.deb; do
        dpkg-deb -x "$deb" "$root"
    done
    find "$root/usr/lib" -name '*.so*' -delete
}

write_toolchain() {
    local triplet=$1 runtime_headers="" runtime_libraries="" tool

    {
        if [ -n "$pinned_release" ]; then
            runtime_headers=" -nostdlibinc"
            runtime_libraries=" -static --sysroot=$root --gcc-install-dir=$root/usr/lib/gcc/$triplet/$pinned_gcc"
        elif [ "$arch" = amd64 ]; then
            runtime_libraries=" -L$(dirname "$("$triplet-gcc" -print-libgcc-file-name)")"
        fi
        if [ -n "$is_debian_13" ]; then
            echo "set(CMAKE_C_STANDARD_LIBRARIES_INIT \"-lzstd -lz -latomic\")"    # for CMake's checks of OpenSSL
            echo "set(RAFT_FOLDER \"$root/raft\")"
        fi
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
        echo "set(CMAKE_C_COMPILER ${compiler[0]})"
        if [ "$arch" != amd64 ]; then
            echo "set(CMAKE_C_COMPILER_TARGET $triplet)"
            for tool in ar ranlib strip; do echo "set(CMAKE_${tool^^} /usr/bin/$triplet-$tool CACHE FILEPATH \"\")"; done
        fi
        echo "set(CMAKE_PREFIX_PATH \"$root/usr\")"
        echo "set(CMAKE_C_STANDARD_INCLUDE_DIRECTORIES \"$root/usr/include\" \"$root/usr/include/$triplet\")"
        echo "set(CMAKE_EXE_LINKER_FLAGS_INIT \"-L$root/usr/lib -L$root/usr/lib/$triplet$runtime_libraries\")"
        echo "set(CMAKE_C_FLAGS_INIT \"${compiler[*]:1} -D_FILE_OFFSET_BITS=64 -D_TIME_BITS=64 -ffunction-sections -fdata-sections -isystem $root/usr/include -isystem $root/usr/include/$triplet$runtime_headers\")"
    } >"$root/toolchain.cmake"
}

# The versions of a source package, the newest first.
source_versions() {
    apt-cache "${APT_OPTIONS[@]}" showsrc "$1" | sed -n 's/^Version: //p' | sort -uVr
}

# unpack_source NAME VERSION...: the first version that the mirror has. Some list security updates without their sources.
unpack_source() {
    local name=$1 version
    shift

    rm -rf "${work:?}/$name" "$name"_*
    for version in "$@"; do
        if private_apt source --download-only "$name=$version" >"$name.log" 2>&1; then
            dpkg-source --no-check -q -x "$name"_*.dsc "$name" >/dev/null
            return 0
        fi
    done
    cat "$name.log" >&2
    echo "the mirror lacks the source of $name $*" >&2
    exit 1
}

# compile_loop COMPILER OPTION...: with the flags of Debian's build
compile_loop() {
    local folders

    mapfile -t folders < <(find libwebsockets/lib -name 'private-lib-*.h' -printf '-I%h\n' | sort -u)
    "$@" -O2 -fPIC -fvisibility=hidden -fstack-protector-strong -fno-strict-aliasing -D_FORTIFY_SOURCE=2 -D_GNU_SOURCE \
        -D_FILE_OFFSET_BITS=64 -ffile-prefix-map=libwebsockets=. "${folders[@]}" -c libwebsockets/lib/event-libs/libuv/libuv.c -o loop.o
}

# With Debian's own compiler for this machine: any other generates other code.
loop_equals_installed_plugin() {
    local plugin starts

    plugin=$(dpkg-query -L libwebsockets-evlib-uv | grep '\.so$')
    compile_loop /usr/bin/gcc
    # Code contains addresses, so the sections go where they are in the plugin.
    mapfile -t starts < <(objdump -h "$plugin" | awk '$2 ~ /^\.(init|init_array|got|data)$/ { print "-Wl,--section-start=" $2 "=" $4 }')
    /usr/bin/gcc -shared -Wl,-z,relro,-z,now "${starts[@]}" loop.o -o loop.so
    objcopy -O binary --only-section=.text loop.so ours.text
    objcopy -O binary --only-section=.text "$plugin" debians.text
    cmp -s ours.text debians.text
}

# The loop uses libwebsockets' private structs. Its source is accepted only if it gives the machine code of the installed
# plugin, so an older source package will do when a security update has changed neither the loop nor those structs.
build_websockets_loop() {
    local versions

    mapfile -t versions < <(source_versions libwebsockets)
    unpack_source libwebsockets "${versions[@]}"
    printf '#define %s\n' _DEBUG LWS_HAVE_NETINET_IN_H LWS_HAVE_SYS_TYPES_H LWS_HAVE_SYS_STAT_H LWS_HAVE_INTTYPES_H \
        >libwebsockets/lib/core/lws_config_private.h
    grep -qxF "libwebsockets-dev"$'\t'"$(dpkg-query -W -f '${Version}' libwebsockets-evlib-uv)" "$root/versions" ||
        { echo "libwebsockets: upgrade this machine's packages first" >&2; exit 1; }
    loop_equals_installed_plugin || { echo "libwebsockets: the loop built from source differs from Debian's plugin" >&2; exit 1; }
    compile_loop "${compiler[@]}" -isystem "$root/usr/include" -isystem "$root/usr/include/$triplet"
    "$triplet-ar" rcs "$root/usr/lib/libwebsockets-uv.a" loop.o
}

# build_newest NAME CMAKE_OPTION...: installs the newest version of a source package into the folder, unless it is there.
build_newest() {
    local name=$1 version stamp
    shift

    version=$(source_versions "$name" | sed -n 1p)
    printf '%s\t%s\n' "$name" "$version" >>"$root/versions"
    stamp="$version $(cat "$hardening" "$root/toolchain.cmake" | sha256sum)"
    [ "$(cat "$root/$name.version" 2>/dev/null)" != "$stamp" ] || return 0
    unpack_source "$name" "$version"
    rm -rf "$name-build"
    { cmake -S "$name" -B "$name-build" -G Ninja --toolchain "$root/toolchain.cmake" -DCMAKE_BUILD_TYPE=MinSizeRel \
        -DCMAKE_INSTALL_PREFIX="$root/usr" -DCMAKE_INSTALL_LIBDIR=lib -DCMAKE_PROJECT_INCLUDE="$hardening" -Wno-dev "$@" &&
        cmake --build "$name-build" --target install; } >"$name.log" 2>&1 || { tail -40 "$name.log" >&2; exit 1; }
    echo "$stamp" >"$root/$name.version"
}

# Its build file asks for the policies of a CMake older than 3.5, which CMake 4 refuses.
build_websockets() {
    build_newest libwebsockets -DLWS_WITH_LIBUV=ON -DLWS_WITH_EVLIB_PLUGINS=OFF -DLWS_WITH_SHARED=OFF -DLWS_IPV6=ON \
        -DLWS_WITH_EXTERNAL_POLL=ON -DLWS_WITHOUT_TESTAPPS=ON -DLWS_WITH_MINIMAL_EXAMPLES=OFF -DDISABLE_WERROR=ON \
        -DCMAKE_POLICY_VERSION_MINIMUM=3.5
}

# Without a bundle of its own, curl trusts what OpenSSL trusts (broker/edge/static_start.c).
build_curl() {
    build_newest curl -DHTTP_ONLY=ON -DBUILD_SHARED_LIBS=OFF -DBUILD_{CURL_EXE,TESTING,EXAMPLES,LIBCURL_DOCS,MISC_DOCS}"=OFF" \
        -DCURL_{USE_LIBSSH2,USE_LIBPSL,ZLIB,ZSTD,BROTLI}"=OFF" -DUSE_{LIBIDN2,NGHTTP2}"=OFF" -DCURL_DISABLE_LDAP=ON \
        -DENABLE_MANUAL=OFF -DCURL_CA_BUNDLE=none -DCURL_CA_PATH=none -DCURL_CA_FALLBACK=ON -DPICKY_COMPILER=OFF
    # curl lists the shared libraries of the compiler and of OpenSSL there.
    sed -i 's/ -lcurl .*/ -lcurl/; /^Libs.private/d; /^Requires/d' "$root/usr/lib/pkgconfig/libcurl.pc"
}

pinned_release="" is_debian_13=yes    # the release whose libraries are linked
case $arch in
    amd64) triplet=x86_64-linux-gnu ;;
    arm64) triplet=aarch64-linux-gnu ;;
    armhf) triplet=arm-linux-gnueabihf pinned_release=trixie pinned_gcc=14 ;;
    *) echo "unknown architecture $arch: use amd64, arm64 or armhf" >&2; exit 2 ;;
esac
libraries=/usr/lib/$triplet
compiler=(gcc)
# tests/long/hardening.py reads the options from the debug information, where GCC records them by default.
[ "$arch" = amd64 ] || compiler=(clang-22 "--target=$triplet" -grecord-command-line)
[ "$arch" != armhf ] || compiler+=(-march=armv7-a -mfpu=vfpv3-d16 -mthumb)    # Debian's baseline; clang's default needs NEON

if [ -n "$pinned_release" ]; then
    [ "$arch" != "$(dpkg --print-architecture)" ] || { echo "$arch is cross-compiled: build it on amd64 or arm64" >&2; exit 1; }
    DEV_PACKAGES+=(libc6-dev linux-libc-dev "libgcc-$pinned_gcc-dev" "libstdc++-$pinned_gcc-dev")
    DEV_PACKAGES+=("gcc-$pinned_gcc-base")    # has the copyright file of the last two
elif "$here/../raft/fetch.sh" --installed; then
    is_debian_13=""
    DEV_PACKAGES+=(libraft-dev libwebsockets-dev)
fi

if [ "${3:-}" = --offered ]; then
    read_package_lists --error-on=any >&2
    exec apt-cache "${APT_OPTIONS[@]}" dumpavail
fi

# Everything is prepared again when this recipe or one of the machine's packages has changed.
state=$({ cat "$here/libraries.sh" "$hardening"; "${compiler[0]}" --version
    dpkg-query -W "${DEV_PACKAGES[@]}" libcurl4-openssl-dev 2>/dev/null || true; } | sha256sum)
[ "$(cat "$root/done" 2>/dev/null)" != "$state" ] || exit 0
mkdir -p "$work"
cd "$work"
read_package_lists
if [ "$arch" != "$(dpkg --print-architecture)" ]; then
    unpack_foreign_packages
    libraries=$root$libraries
    for deb in ./*.deb; do dpkg-deb -W "$deb"; done >"$root/versions"
else
    dpkg-query -W -f '${Package}\t${Version}\n' "${DEV_PACKAGES[@]}" >"$root/versions"
fi
mkdir -p "$root/usr/lib"
rm -rf "$root"/../{CMakeCache.txt,CMakeFiles}    # CMake reads a toolchain file only once
write_toolchain "$triplet"
if [ -n "$is_debian_13" ]; then
    # On armhf, Debian 12's raft has a 32-bit time_t, but only its libuv backend, which is not linked, passes a time to another library.
    "$here/../raft/fetch.sh" "$arch" "$root/raft"
    build_websockets
else
    ln -sf "$libraries/libuv_a.a" "$root/usr/lib/libuv.a"
    build_websockets_loop
fi
build_curl
echo "$state" >"$root/done"
