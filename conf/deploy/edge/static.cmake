# mainspring-edge: the program as one static file. `./dev edge` configures it with the toolchain file of libraries.sh.

# Only the code that each message passes is optimised for speed. A crash report needs the unwind tables, which ARMv7
# leaves out by default.
set(CMAKE_C_FLAGS_RELEASE "-Os -g1 -DNDEBUG -fasynchronous-unwind-tables")
file(GLOB hot_sources broker/lib/base/*.c broker/lib/mqtt/*.c broker/core/worker.c broker/core/protocol/*.c
    broker/core/routing/*.c broker/core/session/*.c broker/core/transport/transport*.c)
set_property(SOURCE ${hot_sources} APPEND PROPERTY COMPILE_OPTIONS -O2)
if(CMAKE_C_COMPILER_ID STREQUAL GNU)    # it sees less at -Os, and warns of code that the other builds have proved
    target_compile_options(ms_flags INTERFACE -Wno-maybe-uninitialized -Wno-format-truncation)
endif()
# Where size_t and long have 32 bits, a conversion that no other build reports can change a stored value.
if(CMAKE_SIZEOF_VOID_P EQUAL 4)
    target_compile_options(ms_flags INTERFACE -Werror=shorten-64-to-32 -Werror=constant-conversion -Werror=integer-overflow
        -Werror=shift-count-overflow -Werror=format)
endif()

# The dashboard's files are stored compressed.
set(copies ${CMAKE_BINARY_DIR}/assets)
set(originals ${DASHBOARD})
if(CODEMIRROR_DIR AND CODEMIRROR_LICENSE)
    list(APPEND originals ${CODEMIRROR_DIR}/lib ${CODEMIRROR_DIR}/mode/sql ${CODEMIRROR_DIR}/addon/hint ${CODEMIRROR_LICENSE})
endif()
if(CHART_JS AND CHART_JS_LICENSE)
    list(APPEND originals ${CHART_JS} ${CHART_JS_LICENSE})
endif()
add_custom_command(OUTPUT ${copies}.done DEPENDS ${assets} VERBATIM
    COMMAND rm -rf ${copies} COMMAND mkdir ${copies} COMMAND cp -rL --parents ${originals} ${copies}
    COMMAND gzip -9nr ${copies} COMMAND touch ${copies}.done)
target_sources(ms_broker_admin PRIVATE ${copies}.done)
set_property(SOURCE broker/admin/assets/assets.c APPEND PROPERTY COMPILE_DEFINITIONS GZIPPED_COPIES="${copies}")
set_property(SOURCE broker/admin/assets/assets.c APPEND PROPERTY OBJECT_DEPENDS ${copies}.done)

add_executable(mainspring-edge broker/main.c broker/edge/static_start.c)
target_link_libraries(mainspring-edge PRIVATE ms_broker_program)
target_link_options(mainspring-edge PRIVATE LINKER:--gc-sections LINKER:--eh-frame-hdr)
if(CMAKE_SYSTEM_PROCESSOR STREQUAL x86_64)    # plain relocations would take about 1 MB
    target_link_options(mainspring-edge PRIVATE -static-pie LINKER:-z,pack-relative-relocs)
elseif(CMAKE_SYSTEM_PROCESSOR STREQUAL aarch64)
    target_link_options(mainspring-edge PRIVATE -static-pie)
else()    # Debian's C library for armhf has no start-up code for -static-pie
    string(APPEND CMAKE_C_FLAGS_RELEASE " -fno-pie")
    target_link_options(mainspring-edge PRIVATE -static)
endif()
# static_start.c defines the replacements.
foreach(function dlopen lws_plugins_init lws_plugins_destroy)
    target_link_options(mainspring-edge PRIVATE LINKER:--wrap=${function})
endforeach()
set_property(SOURCE broker/core/transport/wss_query.c APPEND PROPERTY COMPILE_DEFINITIONS LINKER_WRAPS_SSL_READ)
target_link_options(mainspring-edge PRIVATE LINKER:--wrap=SSL_read)

# The archives need each other, and RocksDB's names none of its dependencies.
find_library(WEBSOCKETS_LOOP websockets-uv)    # a libwebsockets that is built from source has the loop inside
if(WEBSOCKETS_LOOP)
    set(websockets_loop -lwebsockets-uv)
endif()
string(JOIN " " CMAKE_C_STANDARD_LIBRARIES -Wl,--start-group ${websockets_loop} -lwebsockets -lcap -luv -levent_openssl -levent_core
    -lssl -lcrypto -lzstd -llz4 -lsnappy -lbz2 -lz -lstdc++ -latomic -lm -Wl,--end-group)

add_custom_command(TARGET mainspring-edge POST_BUILD
    COMMAND ${CMAKE_COMMAND} -E copy mainspring-edge mainspring-edge.debug
    COMMAND ${CMAKE_STRIP} mainspring-edge)
