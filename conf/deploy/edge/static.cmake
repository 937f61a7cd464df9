# mainspring-edge: the program as one static file. `./dev edge` configures it with the toolchain file of libraries.sh.

add_executable(mainspring-edge broker/main.c broker/edge/static_start.c)
target_link_options(mainspring-edge PRIVATE -static LINKER:--gc-sections LINKER:--wrap=dlopen)
target_link_libraries(mainspring-edge PRIVATE ms_broker_edge ms_broker_admin ms_broker_ctl)

# The archives need each other, and RocksDB's names none of its dependencies.
set(CMAKE_C_STANDARD_LIBRARIES
    "-Wl,--start-group -lwebsockets -luv -levent_openssl -levent_core -lssl -lcrypto -lzstd -llz4 -lsnappy -lbz2 -lz -lstdc++ -lm -Wl,--end-group")

add_custom_command(TARGET mainspring-edge POST_BUILD
    COMMAND ${CMAKE_COMMAND} -E copy mainspring-edge mainspring-edge.debug
    COMMAND ${CMAKE_STRIP} mainspring-edge)
