# Mainspring: one static library per folder and layer. What links to what here is the layering; tests/layering.txt says the
# same of the includes. Sources are found by name, so a new file needs no line here.
cmake_minimum_required(VERSION 4.4)
project(mainspring VERSION 0.8.0 LANGUAGES C)

# clang compiles the ARM files and the fuzzers.
if(NOT (CMAKE_C_COMPILER_ID STREQUAL GNU AND CMAKE_C_COMPILER_VERSION VERSION_GREATER_EQUAL 16) AND
   NOT (CMAKE_C_COMPILER_ID STREQUAL Clang AND CMAKE_C_COMPILER_VERSION VERSION_GREATER_EQUAL 22))
    message(FATAL_ERROR "${CMAKE_C_COMPILER} is ${CMAKE_C_COMPILER_ID} ${CMAKE_C_COMPILER_VERSION}; expected GCC 16 or clang 22. "
        "docs/start/install.md says how to get them.")
endif()

option(MAINSPRING_JEMALLOC "Link jemalloc in place of the C library's malloc" OFF)
option(MAINSPRING_COVERAGE "Count executed lines (gcc, gcov)" OFF)
option(MAINSPRING_LIBFUZZER "Build tests/fuzz as libFuzzer programs (clang)" OFF)
option(MAINSPRING_TESTS "Build unit tests, fuzz replays and test clients" ON)
option(MAINSPRING_WERROR "Treat warnings as errors in a release build, too; ./dev test sets it" OFF)
option(MAINSPRING_STATIC "Build mainspring-edge, one static file; use ./dev edge" OFF)
option(MAINSPRING_TEST_CONTROLS "Barrier, clock advance and timeout scale for tests; never in a shipped program" OFF)
set(MAINSPRING_SANITIZE "" CACHE STRING "Sanitizers, as after -fsanitize=, e.g. address,undefined")
set(MAINSPRING_PROFILE "" CACHE STRING "Step of profile-guided optimisation, generate or use; use ./dev build pgo")

set(CMAKE_C_STANDARD 23)
set(CMAKE_C_STANDARD_REQUIRED ON)
set(CMAKE_C_EXTENSIONS OFF)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
set(CMAKE_C_FLAGS_DEBUG "-O1 -g1 -fno-omit-frame-pointer")    # lines for the sanitizers' reports; -g builds a fifth longer
set(CMAKE_C_FLAGS_RELEASE "-O2 -g1 -DNDEBUG")
# Left alone, gcc clears and copies structs of 100 to 500 bytes with "rep stos" and "rep movs", which take 20 ns to begin: a loop
# has done it all in 6. A publish makes several of them.
if(CMAKE_C_COMPILER_ID STREQUAL GNU AND CMAKE_SYSTEM_PROCESSOR STREQUAL x86_64)
    string(APPEND CMAKE_C_FLAGS_RELEASE " -mmemset-strategy=vector_loop:512:noalign,libcall:-1:noalign"
        " -mmemcpy-strategy=vector_loop:512:noalign,libcall:-1:noalign")
endif()

if(NOT CMAKE_BUILD_TYPE)
    set(CMAKE_BUILD_TYPE Release CACHE STRING "" FORCE)
endif()

find_program(CCACHE ccache)
if(CCACHE AND NOT CMAKE_C_COMPILER_LAUNCHER AND NOT MAINSPRING_PROFILE)    # no two profiles are the same
    set(CMAKE_C_COMPILER_LAUNCHER ${CCACHE})
endif()

# ---- compiler ------------------------------------------------------------------------------------------------------

if(CMAKE_BUILD_TYPE STREQUAL Release)
    include(conf/deploy/hardening.cmake)
endif()
add_library(ms_flags INTERFACE)
target_compile_definitions(ms_flags INTERFACE _GNU_SOURCE)
target_compile_definitions(ms_flags INTERFACE MAINSPRING_TEST_CONTROLS=$<BOOL:${MAINSPRING_TEST_CONTROLS}>)
target_include_directories(ms_flags INTERFACE ${CMAKE_SOURCE_DIR})
target_compile_options(ms_flags INTERFACE
    -Wall -Wextra -Wshadow -Wconversion -Wno-sign-conversion -Wstrict-prototypes -Wmissing-prototypes -Wvla -Wundef)
if(MAINSPRING_WERROR OR NOT CMAKE_BUILD_TYPE STREQUAL Release)    # a newer compiler must not stop a user's build
    target_compile_options(ms_flags INTERFACE -Werror)
endif()
if(CMAKE_C_COMPILER_ID STREQUAL GNU)
    # Otherwise { 0 } clears only the first member of a union. protobuf-c's generated code needs all of it cleared.
    add_compile_options(-fzero-init-padding-bits=unions)
else()
    target_compile_options(ms_flags INTERFACE -Wthread-safety -Wno-enum-float-conversion)    # many constants are enums
endif()
target_link_options(ms_flags INTERFACE LINKER:--build-id LINKER:--as-needed)    # broker/lib/base/build_id.h
if(MAINSPRING_SANITIZE)
    target_compile_options(ms_flags INTERFACE -fsanitize=${MAINSPRING_SANITIZE} -fno-omit-frame-pointer
        -fno-sanitize-recover=all)
    target_link_options(ms_flags INTERFACE -fsanitize=${MAINSPRING_SANITIZE})
endif()
if(MAINSPRING_SANITIZE MATCHES address AND CMAKE_C_COMPILER_ID STREQUAL GNU)    # each start would relocate 12 MB of sanitizer data
    add_link_options($<$<STREQUAL:$<TARGET_PROPERTY:TYPE>,EXECUTABLE>:-no-pie>)
endif()
find_program(GOLD ld.gold)
if(GOLD AND MAINSPRING_SANITIZE AND CMAKE_C_COMPILER_ID STREQUAL GNU)    # tests are many programs: it links them four times as fast
    set(CMAKE_LINKER_TYPE GOLD)
endif()
if(MAINSPRING_COVERAGE)
    target_compile_options(ms_flags INTERFACE --coverage -O0)
    target_link_options(ms_flags INTERFACE --coverage)
endif()
if(MAINSPRING_PROFILE STREQUAL generate)
    target_compile_options(ms_flags INTERFACE -fprofile-generate)
    target_link_options(ms_flags INTERFACE -fprofile-generate)
elseif(MAINSPRING_PROFILE STREQUAL use)
    # Threads lose counts, which gcc corrects. Code that the training did not reach is optimised as usual. Warnings depend on the
    # profile, so only the other builds treat them as errors.
    target_compile_options(ms_flags INTERFACE -fprofile-use -fprofile-correction -fprofile-partial-training -Wno-missing-profile
        -Wno-error)
elseif(MAINSPRING_PROFILE)
    message(FATAL_ERROR "MAINSPRING_PROFILE is \"${MAINSPRING_PROFILE}\"; expected generate or use")
endif()
if(MAINSPRING_LIBFUZZER)
    target_compile_options(ms_flags INTERFACE -fsanitize=fuzzer-no-link)
endif()

# ---- libraries -----------------------------------------------------------------------------------------------------

if(MAINSPRING_STATIC)
    set(CMAKE_FIND_LIBRARY_SUFFIXES .a)
endif()
find_package(Threads REQUIRED)
find_package(OpenSSL 3 REQUIRED)
find_package(ZLIB REQUIRED)
find_package(PkgConfig REQUIRED)
pkg_check_modules(EVENT REQUIRED IMPORTED_TARGET libevent_core)
find_library(EVENT_SSL event_openssl REQUIRED)    # its .pc file would add libevent's HTTP, DNS and RPC code
pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)
pkg_check_modules(PCRE2 REQUIRED IMPORTED_TARGET libpcre2-8)
pkg_check_modules(CURL REQUIRED IMPORTED_TARGET libcurl)
pkg_check_modules(LWS REQUIRED IMPORTED_TARGET libwebsockets)
pkg_check_modules(UV REQUIRED IMPORTED_TARGET libuv)
include(conf/deploy/raft/raft.cmake)
find_library(ROCKSDB rocksdb REQUIRED)
find_library(SNAPPY snappy REQUIRED)
find_library(ZSTD zstd REQUIRED)
find_library(CRYPT crypt REQUIRED)
find_library(ARGON2 argon2 REQUIRED)
find_library(EXPAT expat REQUIRED)
find_library(MINIZIP minizip REQUIRED)    # its .pc file would put its own crypt.h in front of the system's

# ms_optional(NAME description PACKAGE pkg-config-name | LIBRARY name SOURCES glob...) defines the option
# MAINSPRING_WITH_<NAME>, and a macro of that name that is 1 or 0. On: ${<NAME>_LIBS} is the library to link.
# Off: the sources are left out of the build.
function(ms_optional name description)
    cmake_parse_arguments(arg "" "PACKAGE;LIBRARY" "SOURCES" ${ARGN})
    if(MAINSPRING_STATIC)    # none of these libraries links statically
        set(MAINSPRING_WITH_${name} OFF CACHE BOOL "${description}")
    endif()
    option(MAINSPRING_WITH_${name} "${description}" ON)
    target_compile_definitions(ms_flags INTERFACE MAINSPRING_WITH_${name}=$<BOOL:${MAINSPRING_WITH_${name}}>)
    if(NOT MAINSPRING_WITH_${name})
        file(GLOB sources RELATIVE ${CMAKE_SOURCE_DIR} ${arg_SOURCES})
        set(LEFT_OUT ${LEFT_OUT} ${sources} PARENT_SCOPE)
    elseif(arg_PACKAGE)
        pkg_check_modules(${name} REQUIRED IMPORTED_TARGET ${arg_PACKAGE})
        set(${name}_LIBS PkgConfig::${name} PARENT_SCOPE)
    else()
        find_library(${name}_LIBS ${arg_LIBRARY} REQUIRED)
    endif()
endfunction()

ms_optional(POSTGRESQL "PostgreSQL and TimescaleDB: authentication, authorization, connectors" PACKAGE libpq
    SOURCES broker/lib/db/postgresql*.c auth/backend/backend_postgresql.c bridge/connectors/*pgsql*.c
            bridge/connectors/connector_timescale.c bridge/connectors/aliases/connector_alloydb.c bridge/connectors/aliases/connector_matrix.c
            bridge/connectors/aliases/connector_cockroachdb.c bridge/connectors/aliases/connector_redshift.c)
ms_optional(MYSQL "MySQL and MariaDB: authentication, authorization, connector" PACKAGE libmariadb
    SOURCES broker/lib/db/mysql*.c auth/backend/backend_mysql.c bridge/connectors/*mysql*.c bridge/connectors/aliases/connector_doris.c)
ms_optional(REDIS "Redis: authentication, authorization, connector" PACKAGE hiredis
    SOURCES broker/lib/db/redis*.c auth/backend/backend_redis.c bridge/connectors/*redis*.c)
ms_optional(MONGODB "MongoDB: authentication, authorization, connector" PACKAGE libmongoc-1.0    # only its libbson is linked
    SOURCES broker/lib/db/mongodb*.c auth/backend/backend_mongodb.c bridge/connectors/mongodb/*.c)
ms_optional(LDAP "LDAP: authentication, authorization" PACKAGE ldap
    SOURCES auth/backend/backend_ldap.c auth/backend/ldap_entries.c)
ms_optional(KAFKA "Kafka connectors" PACKAGE rdkafka
    SOURCES bridge/connectors/*kafka*.c bridge/azure/*event_hub*.c bridge/connectors/aliases/connector_confluent_producer.c)
ms_optional(AMQP "RabbitMQ connector" LIBRARY qpid-proton    # Debian's .pc file names a folder that does not exist
    SOURCES bridge/connectors/amqp*.c bridge/connectors/*rabbitmq*.c)
if(MAINSPRING_WITH_AMQP)    # Proton has AMQP 1.0, librabbitmq has AMQP 0-9-1
    pkg_check_modules(RABBITMQ REQUIRED IMPORTED_TARGET librabbitmq)
    list(APPEND AMQP_LIBS PkgConfig::RABBITMQ)
endif()
ms_optional(JQ "The rule SQL function jq()" LIBRARY jq
    SOURCES bridge/sql/jq_serve.c)
ms_optional(ARCHIVE "Import of EMQX's export archives" PACKAGE libarchive
    SOURCES broker/admin/migrate/unpack.c)
ms_optional(SIGNON "Sign-on to the dashboard with OpenID Connect, and TOTP" PACKAGE libcrypto
    SOURCES broker/admin/signon/*.c)
ms_optional(MANAGED_CERTS "Managed certificates" PACKAGE libcrypto
    SOURCES broker/admin/certs/*.c)
ms_optional(GRPC "ExHook, and OpenTelemetry over gRPC" PACKAGE libnghttp2
    SOURCES broker/lib/client/grpc/*.c broker/feature/exhook/*.c broker/feature/monitoring/otel_grpc.c broker/admin/api/api_exhook.c)
if(MAINSPRING_WITH_GRPC)
    include(broker/lib/client/grpc/protobuf.cmake)
    ms_protobuf(broker/feature/exhook/hook_wire.proto broker/feature/monitoring/otlp_wire.proto)
    list(APPEND GRPC_LIBS ms_protobuf)
endif()

option(MAINSPRING_WITH_MODBUS "The program mainspring-modbus" ON)
ms_optional(PLANTSIM "The program mainspring-plantsim" PACKAGE libmosquitto
    SOURCES loadtest/plantsim/*.c)
if(MAINSPRING_WITH_PLANTSIM)    # the devices use libmosquitto, the consumer uses Paho
    find_library(PAHO_ASYNC paho-mqtt3as REQUIRED)
    list(APPEND PLANTSIM_LIBS ${PAHO_ASYNC})
endif()

include(conf/deploy/open62541/open62541.cmake)

set(BASE_LIBS OpenSSL::SSL OpenSSL::Crypto PkgConfig::EVENT ${EVENT_SSL} PkgConfig::JANSSON PkgConfig::CURL Threads::Threads m)
if(MAINSPRING_JEMALLOC)
    pkg_check_modules(JEMALLOC REQUIRED IMPORTED_TARGET jemalloc)
    list(PREPEND BASE_LIBS PkgConfig::JEMALLOC)
    target_compile_definitions(ms_flags INTERFACE HAVE_JEMALLOC=1)
endif()

# ---- layers --------------------------------------------------------------------------------------------------------

# ms_library(FOLDER LOG component [USES folder...] [LINK library...]) makes the library ms_<folder with _ for />.
# It has the sources of the folder, and of each sub-folder that is not a library itself. broker/lib/base/log.h lists the
# log components.
set(PROGRAM_SOURCES bridge/devices/plant/modbus_main.c broker/edge/static_start.c broker/main.c conf/settings/output/docgen.c loadtest/main.c)
list(APPEND PROGRAM_SOURCES loadtest/floor.c loadtest/plantsim/plantsim_main.c)
file(STRINGS CMakeLists.txt MS_LIBRARIES REGEX "^ms_library\\(")
list(TRANSFORM MS_LIBRARIES REPLACE "^ms_library\\(([^ ]+) .*" "\\1")

# Sets `out` to the library that owns `path`: the nearest folder above it that is a library.
function(ms_library_of path out)
    while(path AND NOT path IN_LIST MS_LIBRARIES)
        cmake_path(GET path PARENT_PATH path)
    endwhile()
    set(${out} "${path}" PARENT_SCOPE)
endfunction()

function(ms_library folder)
    cmake_parse_arguments(arg "" "LOG" "USES;LINK" ${ARGN})
    file(GLOB_RECURSE candidates CONFIGURE_DEPENDS RELATIVE ${CMAKE_SOURCE_DIR} ${folder}/*.c)
    list(REMOVE_ITEM candidates ${PROGRAM_SOURCES} ${LEFT_OUT})
    foreach(source IN LISTS candidates)
        ms_library_of(${source} owner)
        if(owner STREQUAL folder)
            list(APPEND own_sources ${source})
        endif()
    endforeach()
    string(MAKE_C_IDENTIFIER ms_${folder} target)
    list(TRANSFORM arg_USES REPLACE "/" "_")
    list(TRANSFORM arg_USES PREPEND ms_)
    if(own_sources)
        add_library(${target} STATIC ${own_sources})
        target_link_libraries(${target} PUBLIC ms_flags ${arg_USES} ${arg_LINK})
        target_compile_definitions(${target} PRIVATE LOG_COMPONENT=LOG_OF_${arg_LOG})
    else()    # build options have left out every source
        add_library(${target} INTERFACE)
        target_link_libraries(${target} INTERFACE ms_flags ${arg_USES})
    endif()
endfunction()

ms_library(broker/lib/base    LOG BASE    LINK ${BASE_LIBS})
ms_library(broker/lib/mqtt    LOG BASE    USES broker/lib/base)
ms_library(broker/lib/expr    LOG BASE    USES broker/lib/base LINK PkgConfig::PCRE2)
ms_library(conf               LOG CONF    USES broker/lib/expr broker/lib/mqtt LINK ${ZSTD})
ms_library(broker/lib/client  LOG BASE    USES conf LINK ${GRPC_LIBS})
ms_library(broker/lib/db      LOG BASE    USES broker/lib/client LINK ${POSTGRESQL_LIBS} ${MYSQL_LIBS} ${REDIS_LIBS} ${MONGODB_LIBS})

ms_library(storage/db         LOG STORAGE USES broker/lib/mqtt LINK ${ROCKSDB})
ms_library(storage/log        LOG STORAGE USES storage/db)
ms_library(storage/state      LOG STORAGE USES storage/db)
ms_library(storage/queue      LOG STORAGE USES storage/log storage/state LINK ${SNAPPY})
ms_library(storage/shard      LOG STORAGE USES storage/log storage/state storage/queue)

ms_library(cluster/link       LOG CLUSTER USES broker/lib/base)
ms_library(cluster/raft       LOG CLUSTER USES storage/log storage/state LINK ms_raft)
ms_library(cluster/consensus  LOG CLUSTER USES cluster/link cluster/raft)
ms_library(cluster/tables     LOG CLUSTER USES cluster/consensus)
ms_library(cluster/membership LOG CLUSTER USES cluster/tables conf LINK resolv)

ms_library(auth               LOG AUTH    USES broker/lib/client)
ms_library(auth/backend       LOG AUTH    USES auth broker/lib/db LINK ${LDAP_LIBS})
ms_library(auth/x509          LOG AUTH    USES auth)
ms_library(auth/authn         LOG AUTH    USES auth/backend auth/x509 LINK ${CRYPT} ${ARGON2})
ms_library(auth/authz         LOG AUTH    USES auth/backend auth/x509)

ms_library(broker/store       LOG BROKER  USES auth cluster/membership storage/shard)
ms_library(broker/loss        LOG BROKER  USES broker/store)

ms_library(broker/core        LOG BROKER  USES auth/authn auth/authz broker/loss
                                          LINK PkgConfig::LWS PkgConfig::UV)

ms_library(broker/backup      LOG BROKER  USES broker/core)
ms_library(broker/inspect     LOG BROKER  USES broker/core)
ms_library(broker/feature     LOG FEATURE USES broker/inspect)
ms_library(bridge/sql         LOG BRIDGE  USES broker/lib/client LINK ZLIB::ZLIB ${JQ_LIBS})
ms_library(bridge/queue       LOG BRIDGE  USES bridge/sql broker/core)
ms_library(bridge/rules       LOG BRIDGE  USES bridge/queue bridge/devices/service)
ms_library(bridge/delivery    LOG BRIDGE  USES bridge/rules)
ms_library(bridge/connectors  LOG BRIDGE  USES bridge/delivery broker/inspect broker/lib/db LINK ${KAFKA_LIBS} ${AMQP_LIBS})
ms_library(bridge/azure       LOG BRIDGE  USES bridge/connectors LINK ZLIB::ZLIB ${SNAPPY} ${ZSTD})
ms_library(bridge             LOG BRIDGE  USES bridge/azure bridge/devices/service)
ms_library(bridge/federation/protocol LOG BRIDGE USES storage/shard LINK ${ZSTD})
ms_library(bridge/federation  LOG BRIDGE  USES bridge/federation/protocol bridge/queue bridge/devices/service)
ms_library(bridge/fleet       LOG BRIDGE  USES bridge/federation)
ms_library(bridge/files       LOG BRIDGE  USES bridge/azure bridge/federation)
ms_library(bridge/devices     LOG BRIDGE  USES broker/lib/client LINK ${OPCUA_LIBS} ${EXPAT} ${MINIZIP})
ms_library(bridge/devices/service LOG BRIDGE USES bridge/devices broker/backup)
ms_library(bridge/devices/plant LOG BRIDGE  USES bridge/devices)

ms_library(broker/admin/http  LOG ADMIN   USES broker/core)
ms_library(broker/admin       LOG ADMIN   USES broker/admin/http broker/feature bridge bridge/fleet bridge/devices/service
                                               bridge/files
                                          LINK ${ARCHIVE_LIBS} ${MINIZIP} ZLIB::ZLIB)
ms_library(broker/ctl         LOG ADMIN   USES broker/admin)
ms_library(broker/edge        LOG ADMIN   USES broker/ctl)
ms_library(broker/program     LOG BROKER  USES broker/edge)
ms_library(loadtest           LOG BASE    USES broker/lib/client)
ms_library(loadtest/plantsim  LOG BASE    USES broker/lib/base LINK ${PLANTSIM_LIBS})

# Each connector_TYPE.c below bridge/connectors and bridge/azure is a connector type. connector.c gets the list of them from
# here, and therefore links the libraries above it.
get_target_property(connectors ms_bridge_connectors SOURCES)
get_target_property(azure_sources ms_bridge_azure SOURCES)
list(APPEND connectors ${azure_sources})
list(FILTER connectors INCLUDE REGEX "/connector_[^/]*\\.c$")
list(TRANSFORM connectors REPLACE "^.*/connector_([^/]*)\\.c$" "CONNECTOR(\\1)")
list(SORT connectors)
list(JOIN connectors " " connectors)
set_source_files_properties(bridge/delivery/connector.c PROPERTIES COMPILE_DEFINITIONS "CONNECTOR_TYPES=${connectors}")
target_link_libraries(ms_bridge_delivery INTERFACE ms_bridge_connectors ms_bridge_azure)

# A link calls the fleet when a site is admitted and when its control messages arrive.
target_link_libraries(ms_bridge_federation INTERFACE ms_bridge_fleet)

# Each bridge/devices/FOLDER/driver_NAME.c is a driver.
get_target_property(drivers ms_bridge_devices SOURCES)
list(FILTER drivers INCLUDE REGEX "/driver_[^/]*\\.c$")
list(TRANSFORM drivers REPLACE "^.*/driver_([^/]*)\\.c$" "DRIVER(\\1)")
list(SORT drivers)
list(JOIN drivers " " drivers)
set_property(SOURCE bridge/devices/drivers.c APPEND PROPERTY COMPILE_DEFINITIONS "DRIVERS=${drivers}")

# Only version.c sees the version and the commit. The header also exists before the first build, for clang-tidy.
set(VERSION_STAMP ${CMAKE_BINARY_DIR}/generated/version_stamp.h)
set(write_stamp ${CMAKE_COMMAND} -DSOURCE=${CMAKE_SOURCE_DIR} -DVERSION=${PROJECT_VERSION} -DOUTPUT=${VERSION_STAMP}
    -P ${CMAKE_SOURCE_DIR}/conf/deploy/version.cmake)
execute_process(COMMAND ${write_stamp} COMMAND_ERROR_IS_FATAL ANY)
add_custom_target(version_stamp COMMAND ${write_stamp} BYPRODUCTS ${VERSION_STAMP} VERBATIM)
add_dependencies(ms_broker_lib_base version_stamp)
set_source_files_properties(broker/lib/base/version.c PROPERTIES INCLUDE_DIRECTORIES ${CMAKE_BINARY_DIR}/generated)

# The dashboard is inside the program: assets.c takes its files in.
set(DASHBOARD ${CMAKE_SOURCE_DIR}/broker/admin/dashboard)
file(GLOB_RECURSE assets CONFIGURE_DEPENDS ${DASHBOARD}/*)
set(asset_folders "DASHBOARD=\"${DASHBOARD}\"")
find_path(CODEMIRROR_DIR lib/codemirror.js PATHS /usr/share/javascript/codemirror NO_CMAKE_FIND_ROOT_PATH)
find_file(CODEMIRROR_LICENSE copyright PATHS /usr/share/doc/libjs-codemirror NO_DEFAULT_PATH NO_CMAKE_FIND_ROOT_PATH)
if(CODEMIRROR_DIR AND CODEMIRROR_LICENSE)
    list(APPEND asset_folders "CODEMIRROR=\"${CODEMIRROR_DIR}\"" "CODEMIRROR_LICENSE=\"${CODEMIRROR_LICENSE}\"")
    list(APPEND assets ${CODEMIRROR_DIR}/lib/codemirror.js)
else()
    message(STATUS "libjs-codemirror is not installed: the dashboard edits SQL without highlighting or completion")
endif()
find_file(CHART_JS chart.min.js PATHS /usr/share/javascript/chart.js NO_DEFAULT_PATH NO_CMAKE_FIND_ROOT_PATH)
find_file(CHART_JS_LICENSE copyright PATHS /usr/share/doc/libjs-chart.js NO_DEFAULT_PATH NO_CMAKE_FIND_ROOT_PATH)
if(CHART_JS AND CHART_JS_LICENSE)
    list(APPEND asset_folders "CHART_JS=\"${CHART_JS}\"" "CHART_JS_LICENSE=\"${CHART_JS_LICENSE}\"")
    list(APPEND assets ${CHART_JS})
else()
    message(STATUS "libjs-chart.js is not installed: the dashboard shows figures without graphs")
endif()
if(MAINSPRING_WITH_SIGNON AND NOT MAINSPRING_STATIC)
    find_file(QRCODE_JS qrcode.js PATHS /usr/share/javascript/qrcode-generator NO_DEFAULT_PATH NO_CMAKE_FIND_ROOT_PATH)
    find_file(QRCODE_JS_LICENSE copyright PATHS /usr/share/doc/node-qrcode-generator NO_DEFAULT_PATH NO_CMAKE_FIND_ROOT_PATH)
    if(QRCODE_JS AND QRCODE_JS_LICENSE)
        list(APPEND asset_folders "QRCODE_JS=\"${QRCODE_JS}\"" "QRCODE_JS_LICENSE=\"${QRCODE_JS_LICENSE}\"")
        list(APPEND assets ${QRCODE_JS})
    else()
        message(STATUS "node-qrcode-generator is not installed: the dashboard shows a TOTP key without a QR code")
    endif()
endif()
set_source_files_properties(${CMAKE_SOURCE_DIR}/broker/admin/assets/assets.c PROPERTIES
    COMPILE_DEFINITIONS "${asset_folders}" OBJECT_DEPENDS "${assets}")

# ---- programs ------------------------------------------------------------------------------------------------------

if(EXISTS ${CMAKE_SOURCE_DIR}/broker/main.c)
    add_executable(mainspring broker/main.c)
    if(MAINSPRING_JEMALLOC)    # first, and kept although nothing names it: it replaces malloc
        target_link_libraries(mainspring PRIVATE -Wl,--push-state,--no-as-needed ${JEMALLOC_LINK_LIBRARIES} -Wl,--pop-state)
    endif()
    target_link_libraries(mainspring PRIVATE ms_broker_program)
endif()

if(MAINSPRING_WITH_MODBUS AND NOT MAINSPRING_STATIC)
    add_executable(mainspring-modbus bridge/devices/plant/modbus_main.c)
    target_link_libraries(mainspring-modbus PRIVATE ms_bridge_devices_plant)
endif()

if(MAINSPRING_WITH_PLANTSIM)
    add_executable(mainspring-plantsim loadtest/plantsim/plantsim_main.c)
    target_link_libraries(mainspring-plantsim PRIVATE ms_loadtest_plantsim)
endif()

if(MAINSPRING_STATIC)
    include(conf/deploy/edge/static.cmake)
endif()

if(EXISTS ${CMAKE_SOURCE_DIR}/loadtest/main.c)
    add_executable(mainspring-bench loadtest/main.c)
    target_link_libraries(mainspring-bench PRIVATE ms_loadtest)
    add_executable(mainspring-floor loadtest/floor.c)
    target_link_libraries(mainspring-floor PRIVATE ms_flags pthread)
    add_dependencies(mainspring-bench mainspring-floor)
endif()

if(EXISTS ${CMAKE_SOURCE_DIR}/conf/settings/output/docgen.c)
    add_executable(mainspring-docgen conf/settings/output/docgen.c)
    target_link_libraries(mainspring-docgen PRIVATE ms_conf)
endif()

# The shipped programs get full RELRO, and conf/deploy/sbom reads their linker maps.
foreach(program mainspring mainspring-bench mainspring-edge mainspring-modbus mainspring-plantsim)
    if(TARGET ${program} AND CMAKE_BUILD_TYPE STREQUAL Release)
        target_link_options(${program} PRIVATE LINKER:-z,relro,-z,now LINKER:-Map=${program}.map)
    endif()
endforeach()

# ---- installation: cmake --install build/release [--prefix /usr] --------------------------------------------------------

option(MAINSPRING_EMQX_NAMES "Install the program as emqx and emqx_ctl, too" ON)
set(CMAKE_INSTALL_SYSCONFDIR /etc CACHE PATH "Where mainspring/mainspring.conf goes: the program looks for it there")
include(GNUInstallDirs)

if(TARGET mainspring)
    install(TARGETS mainspring RUNTIME)
    if(TARGET mainspring-modbus)
        install(TARGETS mainspring-modbus RUNTIME OPTIONAL)
    endif()
    if(TARGET mainspring-plantsim)
        install(TARGETS mainspring-plantsim RUNTIME OPTIONAL)
    endif()
    if(TARGET mainspring-bench)
        install(TARGETS mainspring-bench RUNTIME OPTIONAL)    # if it was built
    endif()
    install(CODE "set(PROGRAM \"$<TARGET_FILE:mainspring>\")
        set(SOURCE \"${CMAKE_SOURCE_DIR}\")
        set(BUILD \"${CMAKE_BINARY_DIR}\")
        set(BINDIR \"${CMAKE_INSTALL_BINDIR}\")
        set(DATADIR \"${CMAKE_INSTALL_DATADIR}\")
        set(MANDIR \"${CMAKE_INSTALL_MANDIR}\")
        set(ETC \"${CMAKE_INSTALL_SYSCONFDIR}/mainspring\")
        set(EMQX_NAMES ${MAINSPRING_EMQX_NAMES})")
    install(SCRIPT conf/deploy/install.cmake)
endif()

# A file named above that appears later re-runs CMake; the globs look after themselves.
file(GLOB programs CONFIGURE_DEPENDS broker/main.c loadtest/main.c conf/settings/output/docgen.c tests/CMakeLists.txt)

# ---- tests ---------------------------------------------------------------------------------------------------------

if(MAINSPRING_TESTS AND EXISTS ${CMAKE_SOURCE_DIR}/tests/CMakeLists.txt)
    enable_testing()
    add_subdirectory(tests)
endif()
