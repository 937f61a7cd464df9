# shellcheck shell=bash disable=SC2034 # the other parts read these variables
# Part of ./dev: what it installs, and how.

PACKAGES_BUILD=(binutils libc6-dev make ninja-build pkg-config ca-certificates openssl
    libevent-dev libssl-dev libwebsockets-dev libwebsockets-evlib-uv libuv1-dev libjansson-dev libpcre2-dev
    libjemalloc-dev libcurl4-openssl-dev librocksdb-dev zlib1g-dev
    libcrypt-dev libargon2-dev)
# Later releases have another library of that name; see conf/deploy/raft/fetch.sh.
if grep -qsx VERSION_CODENAME=bookworm /etc/os-release; then PACKAGES_BUILD+=(libraft-dev); fi
# Databases that are asked who a client is.
PACKAGES_BUILD+=(libpq-dev libmariadb-dev libhiredis-dev libmongoc-dev libldap-dev librdkafka-dev libqpid-proton11-dev librabbitmq-dev)
# Parquet's compression.
PACKAGES_BUILD+=(libsnappy-dev libzstd-dev)
# The import of EMQX's archives.
PACKAGES_BUILD+=(libarchive-dev)
# ExHook and OpenTelemetry over gRPC.
PACKAGES_BUILD+=(libnghttp2-dev libprotobuf-c-dev protobuf-c-compiler)
# The import of tag lists, and the download of traces.
PACKAGES_BUILD+=(libexpat1-dev libminizip-dev)
# mainspring-plantsim.
PACKAGES_BUILD+=(libmosquitto-dev libpaho-mqtt-dev)
# The dashboard's SQL editor, graphs and QR codes.
PACKAGES_BUILD+=(libjs-codemirror libjs-chart.js node-qrcode-generator)
# open62541 generates some of its source.
PACKAGES_BUILD+=(python3)
# What rules compute with.
PACKAGES_BUILD+=(libjq-dev tzdata)
# The static file: RocksDB's archive needs these, and dpkg-dev unpacks Debian's source packages.
PACKAGES_EDGE=(g++ dpkg-dev libzstd-dev liblz4-dev libsnappy-dev libbz2-dev libcap-dev)
# Container images. From Debian 13 on, buildah needs netavark even for a container without a network of its own.
PACKAGES_IMAGE=(buildah debootstrap)
if ! grep -qsx VERSION_CODENAME=bookworm /etc/os-release; then PACKAGES_IMAGE+=(netavark); fi
# Outgoing proxies, an independent Kafka client, and zstd for hyparquet.
PACKAGES_AZURE=(tinyproxy-bin microsocks kcat zstd)
PACKAGES_DEMO=(kcat zstd python3-pymodbus python3-serial python3-serial-asyncio)
PACKAGES_CLANG=(clang-22 libclang-rt-22-dev)
PACKAGES_LINT=(clang-22 clang-format-22 clang-tidy-22 python3 python3-pyflakes mypy shellcheck)
PACKAGES_COVERAGE=(gcovr)

# For ./dev test quick. ccache must not be here: it changes the compiler's command line, so the broker would be compiled again.
PACKAGES_QUICK=(python3 python3-pytest python3-pytest-xdist python3-paho-mqtt mosquitto-clients)
# What every other Python test gets. ccache makes the minimal build cheap. tests/tsan.supp names a function of the C library that only
# its symbols show.
PACKAGES_PYTEST=("${PACKAGES_QUICK[@]}" libcmocka-dev python3-yaml jq procps iproute2 curl ccache libc6-dbg git)
# Servers, clients and decoders. A test gets them if the pattern occurs, in any case, in its file or in a file that it imports.
declare -A PACKAGES_BY_PATTERN=(
    ['chromium|browser']=chromium
    ['mosquitto($|[^_])']=mosquitto
    [oathtool]=oathtool
    [gnupg]="gpg gpg-agent"
    ['promtool|prometheus|alertmanager']="prometheus prometheus-alertmanager"
    [clang]=clang-22
    ['grpc|protobuf']="python3-grpcio python3-protobuf"
    [postgres]=postgresql
    [mariadb]=mariadb-server
    [redis-]=redis-server
    [slapd]=slapd
    [squid]=squid
    [influxd]=influxdb
    ['rabbitmq|pika']="rabbitmq-server python3-pika"
    ['pymongo|bson']=python3-pymongo
    ['pymodbus|mbpoll|import serial']="python3-pymodbus mbpoll python3-serial python3-serial-asyncio"
    [tshark]=tshark
    [openpyxl]=python3-openpyxl
    ['tinyproxy|microsocks|kcat|zstd|node_host']="${PACKAGES_AZURE[*]}"
    [jsonschema]=python3-jsonschema
    ['cryptography|bench\.py']=python3-cryptography
    ['mkdocs|deploy/manual']=mkdocs
    ['haproxy|dashboard\.md']=haproxy
)
read -ra PACKAGES_TEST <<<"${PACKAGES_PYTEST[*]} ${PACKAGES_BY_PATTERN[*]}"

as_root() {
    if [ "$(id -u)" = 0 ]; then
        "$@"
    elif command -v sudo >/dev/null; then
        sudo "$@"
    else
        [ -n "${WANTED:-}" ] || die "this needs root or sudo: $*"
        die "missing packages, and neither root nor sudo to install them. As root: apt-get install $WANTED"
    fi
}

apt_get() {
    as_root env DEBIAN_FRONTEND=noninteractive apt-get -qq -o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=120 "$@" </dev/null
}

WITHOUT_BUILDING="The container image (docs/deploy/kubernetes.md) and the static file (docs/deploy/edge.md) run on any Linux."

# Without dpkg, ./dev installs nothing. It stops if the machine lacks a program or library that every build needs.
name_missing_parts() {
    local name missing=()

    for name in ninja pkg-config openssl; do
        command -v $name >/dev/null || missing+=("$name")
    done
    for name in openssl libevent_core libwebsockets libuv jansson libpcre2-8 jemalloc libcurl rocksdb zlib libzstd expat \
        minizip libargon2 "raft = 0.15.0"; do
        pkg-config --exists "$name" 2>/dev/null || missing+=("$name")
    done
    [ ${#missing[@]} = 0 ] ||
        die "this system is not Debian, and lacks: $(printf '%s, ' "${missing[@]}" | sed 's/, $//'). $WITHOUT_BUILDING"
}

# Asks dpkg first: with everything there, neither the network nor root is needed.
need() {
    local missing

    command -v dpkg-query >/dev/null || { name_missing_parts; return 0; }
    mapfile -t missing < <(comm -23 <(printf '%s\n' "$@" | sort -u) \
        <(dpkg-query -W -f='${db:Status-Status} ${Package}\n' | sed -n 's/^installed //p' | sort -u))
    [ ${#missing[@]} = 0 ] && return 0

    WANTED="${missing[*]}"
    # Where no package has libraft, find out first whether it can be had.
    [[ " $* " != *" librocksdb-dev "* || " $* " = *" libraft-dev "* ]] || need_raft
    say "installing: $WANTED"
    apt_get update
    as_root env LC_ALL=C apt-get install --assume-no --print-uris --no-install-recommends "${missing[@]}" </dev/null |
        grep -E 'newly installed|^Need to get|^After this' || true
    as_root conf/deploy/dev/install-packages.sh "${missing[@]}" ||
        die "apt could not install: $WANTED. ./dev knows the packages of Debian 12 and 13. $WITHOUT_BUILDING"
}

need_disk() {
    local free_mb
    free_mb=$(df -Pm . | awk 'NR == 2 { print $4 }')
    [ "$free_mb" -ge "$1" ] || die "only $free_mb MB free here, about $1 MB are needed"
}

STRICT=()    # options of CMake. Once tests have run in a checkout, warnings are errors in its release builds, too.

need_for_tests() {
    STRICT=(-DMAINSPRING_WERROR=ON)
    need "${PACKAGES_BUILD[@]}" "${PACKAGES_TEST[@]}" "${PACKAGES_LINT[@]}" "${PACKAGES_EDGE[@]}"
    need_disk 2000
    mqttjs_install
    asyncua_install
    mongodb_install
}

asyncua_install() { conda_install asyncua 2.1.0; }    # a second OPC UA server
mongodb_install() { conda_install mongodb 8.0.23; }

# need_for_paths PATH...: only what these Python tests use.
need_for_paths() {
    local files pattern names="" servers
    local uses_js='mqtt\.?js|support/js|"js"|browser|\["node", ' uses_azure='node_host|"azure' uses_opcua=support.opcua

    STRICT=(-DMAINSPRING_WERROR=ON)
    need python3
    mapfile -t files < <("$PYTHON" -B tests/imported_files.py "${@%%::*}")
    [ ${#files[@]} != 0 ] || die "cannot read the imports of $*"
    if grep -qE "$uses_js|$uses_azure|$uses_opcua|node_red" "${files[@]}"; then need_tools node; fi
    need "${PACKAGES_BUILD[@]}" "${PACKAGES_PYTEST[@]}"
    need_disk 2000
    for pattern in "${!PACKAGES_BY_PATTERN[@]}"; do
        if grep -qiE "$pattern" "${files[@]}"; then names+=" ${PACKAGES_BY_PATTERN[$pattern]}"; fi
    done
    read -ra servers <<<"$names"
    [ ${#servers[@]} = 0 ] || need "${servers[@]}"
    if grep -qE "$uses_js" "${files[@]}"; then npm_install tests/support/js MQTT.js; fi
    if grep -qE "$uses_azure" "${files[@]}"; then need_for_azure; fi
    if grep -qE "$uses_opcua" "${files[@]}"; then need_for_opcua; fi
    if grep -q node_red "${files[@]}"; then npm_install tests/support/node-red Node-RED; fi
    if grep -q snap7 "${files[@]}"; then snap7_install; fi
    if grep -q asyncua "${files[@]}"; then asyncua_install; fi
    if grep -q build/mongodb "${files[@]}"; then mongodb_install; fi
}

need_for_azure() {
    need "${PACKAGES_AZURE[@]}"
    npm_install tests/support/azure "Azurite and the Azure SDKs"
}

# npm_install FOLDER TITLE
npm_install() {
    local folder=$1 title=$2
    [ -f "$folder/package-lock.json" ] || return 0
    [ "$folder/node_modules/.package-lock.json" -nt "$folder/package-lock.json" ] && return 0
    say "installing $title: up to $(grep -c '"node_modules/' "$folder/package-lock.json") npm packages in $folder"
    # Node.js brings its own authorities and does not know the system's.
    NODE_EXTRA_CA_CERTS="${NODE_EXTRA_CA_CERTS:-/etc/ssl/certs/ca-certificates.crt}" npm ci \
        --prefix "$folder" --no-audit --no-fund --loglevel=error --ignore-scripts </dev/null ||
        { failed=1; echo "dev: $title could not be installed; the run fails" >&2; }
}

mqttjs_install() {
    npm_install tests/support/js MQTT.js
    npm_install tests/support/node-red Node-RED
    npm_install tests/support/azure "Azurite and the Azure SDKs"
    need_for_opcua
    snap7_install
}

# The S7 server of the tests.
snap7_install() {
    tests/support/devices/install-snap7.sh || echo "dev: Snap7 could not be installed; its tests are skipped" >&2
}

need_for_opcua() {
    npm_install tests/support/opcua node-opcua
}

# conda_install NAME VERSION: a server that Debian does not have, in build/NAME. Without micromamba its tests are skipped.
conda_install() {
    local folder=$PWD/build/$1

    command -v micromamba >/dev/null && [ ! -e "$folder/done" ] || return 0
    say "$1"
    rm -rf "$folder"
    if micromamba create --quiet --yes --prefix "$folder" --override-channels --channel conda-forge "$1=$2" </dev/null; then
        touch "$folder/done"
    else
        echo "dev: $1 could not be installed; its tests are skipped" >&2
    fi
}
