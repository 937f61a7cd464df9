#!/usr/bin/env bash
#
# install-tools.sh [FOLDER] - installs GCC 16, CMake 4.4 and Node.js 26 from conda-forge, for Debian on amd64. It needs micromamba.
#
# The commands go to FOLDER/bin, and everything else to FOLDER/lib/mainspring-tools. FOLDER is /usr/local unless it is given.

set -euo pipefail

folder=$(realpath -m "${1:-/usr/local}")
tools=$folder/lib/mainspring-tools

command -v micromamba >/dev/null || { echo "install-tools.sh: micromamba is not on PATH; install it first" >&2; exit 1; }
[ "$(uname -m)" = x86_64 ] || { echo "install-tools.sh: conda-forge has GCC 16 only for amd64, not for $(uname -m)" >&2; exit 1; }

# install_prefix NAME PACKAGE...
install_prefix() {
    micromamba create --quiet --yes --prefix "$tools/$1" --override-channels --channel conda-forge "${@:2}" </dev/null
}

# The compiler has a prefix of its own, because it would prefer the OpenSSL and curl of the other tools to Debian's.
install_prefix gcc gcc_impl_linux-64=16
install_prefix other cmake=4.4 nodejs=26

mkdir -p "$folder/bin"
ln -sf "$tools"/other/bin/{cmake,ctest,node,npm,npx} "$folder/bin"
ln -sf "$tools/gcc/bin/x86_64-conda-linux-gnu-gcov" "$folder/bin/gcov"

# conda-forge's specs put the prefix into the library path of every program. Only the sanitizers' run-time libraries need that.
specs=$("$tools/gcc/bin/x86_64-conda-linux-gnu-gcc" -print-file-name=specs)
rm "$specs"    # it may be a hard link into micromamba's cache
printf '*link:\n+ %%{fsanitize=*:-rpath %s}\n' "$tools/gcc/lib" >"$tools/gcc/sanitizers.specs"

rm -f "$folder"/bin/{gcc,cc}
cat >"$folder/bin/gcc" <<END
#!/bin/sh
# GCC 16 with Debian's headers and libraries.
exec "$tools/gcc/bin/x86_64-conda-linux-gnu-gcc" -specs="$tools/gcc/sanitizers.specs" --sysroot=/ \\
    -B/usr/lib/x86_64-linux-gnu -idirafter /usr/include/x86_64-linux-gnu -Wl,-rpath-link,/usr/lib/x86_64-linux-gnu "\$@"
END
chmod 755 "$folder/bin/gcc"
ln -s gcc "$folder/bin/cc"
