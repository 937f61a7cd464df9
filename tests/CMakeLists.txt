# Tests that ctest runs: label "unit" (cmocka), "fuzz" (corpus replay), "sim" (consensus, seeded), "house" (the shape of
# the source). Those that are also labelled "long" belong to ./dev test-long.
# The Python suites (conformance, integration) are started by ./dev test.

pkg_check_modules(CMOCKA IMPORTED_TARGET cmocka)    # a machine that only runs the broker has none
if(NOT CMOCKA_FOUND)
    message(STATUS "The unit tests are not in this build: install libcmocka-dev, and configure again")
    add_test(NAME unit_tests_need_libcmocka-dev COMMAND false)
    set_tests_properties(unit_tests_need_libcmocka-dev PROPERTIES LABELS unit)
endif()

# Recording whole stacks of allocations costs up to a fifth of the time. To see them, run the test's program by hand.
set(SANITIZER_ENV
    "ASAN_OPTIONS=detect_leaks=1:abort_on_error=0:malloc_context_size=4"
    "UBSAN_OPTIONS=print_stacktrace=1"
    "TSAN_OPTIONS=halt_on_error=1:suppressions=${CMAKE_CURRENT_SOURCE_DIR}/tsan.supp")

# ---- unit: tests/unit/<folder>/test_<module>.c against the layer of that folder and all below it --------------------

# Long walks through what one thread owns: ThreadSanitizer would find nothing there, and take minutes.
set(OF_ONE_THREAD storage/shard/topic_model storage/shard/client/client_model storage/shard/client/interest storage/state/row_map broker/feature/retainer/retained_topics
    broker/feature/retainer/retained_store_collisions broker/core/durable/interest_mirror bridge/jq bridge/sql/sql_limits)

# A test in unit/broker/core/session/test_will.c is named broker_core_session_will. It links the library that owns its
# folder; below auth, bridge, cluster and storage, whose fixtures span several libraries, it links all libraries there.
file(GLOB_RECURSE sources CONFIGURE_DEPENDS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR}/unit unit/test_*.c)
foreach(source IN LISTS sources)
    string(REGEX REPLACE "test_([^/]*)\\.c$" "\\1" path ${source})
    if(NOT CMOCKA_FOUND OR (MAINSPRING_SANITIZE STREQUAL "thread" AND path IN_LIST OF_ONE_THREAD))
        continue()
    endif()
    if(source MATCHES "^(auth|bridge|cluster|storage)/")
        set(libraries ${MS_LIBRARIES})
        list(FILTER libraries INCLUDE REGEX "^${CMAKE_MATCH_1}")
    else()
        ms_library_of(${source} libraries)
    endif()
    list(TRANSFORM libraries REPLACE "/" "_")
    list(TRANSFORM libraries PREPEND ms_)
    string(MAKE_C_IDENTIFIER ${path} name)
    add_executable(test_${name} unit/${source})
    target_link_libraries(test_${name} PRIVATE ${libraries} PkgConfig::CMOCKA)
    set_target_properties(test_${name} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests/unit)
    add_test(NAME ${name} COMMAND test_${name} WORKING_DIRECTORY ${CMAKE_SOURCE_DIR})
    set_tests_properties(${name} PROPERTIES LABELS unit TIMEOUT 300 ENVIRONMENT "${SANITIZER_ENV}"
        FAIL_REGULAR_EXPRESSION "\\[  SKIPPED \\]")
endforeach()

if(CMOCKA_FOUND)
    target_link_libraries(test_broker_lib_base_container PRIVATE ms_storage_db)    # its fixture writes files
endif()

# stands_in(TEST FUNCTIONS...): the test has __wrap_FUNCTION, which other files call in its place
function(stands_in path)
    string(MAKE_C_IDENTIFIER ${path} test)
    if(TARGET test_${test})
        list(TRANSFORM ARGN PREPEND "LINKER:--wrap=")
        target_link_options(test_${test} PRIVATE ${ARGN})
    endif()
endfunction()
stands_in(broker/core/protocol/connection connect_refuse)
stands_in(broker/core/durable/progress_fence cluster_propose)
stands_in(broker/core/durable/durable cluster_lease_lapsed_ms cluster_leader)
stands_in(broker/core/durable/durable_events durable_post_state cluster_propose cluster_state_mailbox shutdown_is_asked node_state_stop pthread_cond_clockwait cluster_leader durable_find_sessions_of)
stands_in(broker/core/durable/durable_ack durable_propose connection_send_ack)
stands_in(broker/core/durable/log_channel durable_propose durable_certainty)
stands_in(broker/core/durable/commit_rounds cluster_propose_together)
stands_in(broker/core/durable/cursor_schedule log_feed_read)
stands_in(broker/core/routing/topic_index mem_pages_alloc mem_pages_free)
stands_in(broker/core/routing/topic_index_collisions mem_pages_alloc mem_pages_free)
stands_in(storage/db/db_staged rocksdb_ingest_external_file_cf db_format_record)
stands_in(storage/state/spool sync_file_range)
stands_in(storage/state/body_store sync_file_range)
stands_in(bridge/federation/lanes/pacing clock_gettime)
stands_in(bridge/sql/sql clock_gettime)
stands_in(cluster/membership/founding links_send links_is_up links_each_up links_silent links_silent_addresses links_address membership_put_site membership_keep membership_formed tables_each)
stands_in(cluster/membership/membership tables_watch tables_each tables_put_wait links_set_level)
stands_in(cluster/membership/second_opinion links_each_up founding_ask_opinion)
stands_in(broker/admin/doctor/doctor_wear device_writes_get)
stands_in(cluster/tables/tables cluster_propose)
stands_in(cluster/link/links clock_gettime)
stands_in(cluster/link/links_send send contacts_tick)
stands_in(broker/lib/base/log clock_gettime)
stands_in(cluster/consensus/consensus group_new peers_is_up steward_may_say links_send links_push)
stands_in(cluster/consensus/steward group_members group_is_leader group_change peers_is_up consensus_owes_lease links_each_up
          links_health_of)
stands_in(cluster/consensus/keeping group_members group_members_are_settled group_is_voter group_is_leader group_leader courier_handed)
stands_in(cluster/consensus/consensus_removals group_is_voter group_quiet group_close)
stands_in(broker/core/peers/nodes links_send links_send_owed)
stands_in(broker/core/peers/nodes_routes links_on links_send)
stands_in(broker/core/peers/nodes_groups links_send links_on)
stands_in(broker/core/routing/exclusive_rows membership_each)
stands_in(broker/core/durable/shard_far links_on links_watch links_send links_send_owed links_each_up links_is_up cluster_leader cluster_seen cluster_applied_here
          cluster_state_mailbox durable_post_state log_feed_peer)
stands_in(broker/core/delayed/delayed_list far_ask_and_wait)
stands_in(broker/inspect/inspect durable_list)
stands_in(broker/admin/api/api_client question_ask durable_list elsewhere_has)
stands_in(broker/admin/settings/shared_settings tables_watch tables_get settings_file conf_cluster_file_take settings_put_in_force)
stands_in(broker/admin/queries/elsewhere membership_each node_ask)
stands_in(broker/ctl/command nanosleep admin_command_request admin_list_rows_max broker_backup broker_rotate_key)
stands_in(broker/lib/base/awaited sem_clockwait shutdown_is_asked)
stands_in(broker/core/durable/session_copy far_ask_from_state far_give_up log_feed_read sem_clockwait shutdown_is_asked retained_read_wait)
stands_in(broker/core/durable/retained_reader far_ask_from_state far_give_up log_feed_big sem_clockwait durable_post_state)
stands_in(broker/core/durable/big_message far_ask_from_state durable_post_state shard_group shard_read_part)
stands_in(broker/core/durable/feed_far far_send far_ask far_answer cluster_leader log_feed_serve log_feed_answered log_feed_pushed log_feed_each_watched shard_bounds shard_watch shard_group)
stands_in(broker/core/limits/read_throttle mem_in_use clock_gettime)
stands_in(broker/feature/retainer/retainer retained_read_now)
stands_in(loadtest/run/coordinator worker_run shared_map usleep clock_gettime)
stands_in(bridge/rules/rule sql_parse)
stands_in(bridge/queue/outbox cluster_propose)
stands_in(bridge/queue/replication sinks_broker cluster_leader cluster_propose cluster_propose_together clock_gettime sink_local_queue_lacks_disk)
stands_in(bridge/connectors/connector_mqtt proxy_dial stream_over stream_write stream_read stream_close stream_fd server_wait_any inflow_settle)
stands_in(bridge/sql/schema/registry http_client_new http_client_free http_client_send)
stands_in(bridge/queue/handover membership_each node_ask node_asks_serve node_asks_end queues_each queue_read_init cluster_post_state errand_run)

# ---- fuzz: fuzz_<what>.c is a libFuzzer target; without libFuzzer, driver.c replays its corpus and mutates it -------

# One thread each: ThreadSanitizer would find nothing there, nor in the simulator.
set(SINGLE_THREADED_TESTS ON)
if(MAINSPRING_SANITIZE STREQUAL "thread")
    set(SINGLE_THREADED_TESTS OFF)
endif()

file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/fuzz/fuzz_*.c)
foreach(source IN LISTS sources)
    if(NOT SINGLE_THREADED_TESTS)
        break()
    endif()
    get_filename_component(name ${source} NAME_WE)
    string(REGEX REPLACE "^fuzz_" "" what ${name})
    set(corpus ${CMAKE_CURRENT_SOURCE_DIR}/fuzz/corpus/${what})
    add_executable(${name} ${source})
    target_link_libraries(${name} PRIVATE ms_broker_admin)
    set_source_files_properties(${source} PROPERTIES COMPILE_OPTIONS -Wno-missing-prototypes)    # its entry has no header
    set_target_properties(${name} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests/fuzz)
    if(MAINSPRING_LIBFUZZER)
        target_link_options(${name} PRIVATE -fsanitize=fuzzer)
        add_test(NAME ${name} COMMAND ${name} -runs=20000 -seed=1 -max_total_time=20 ${CMAKE_BINARY_DIR}/corpus-${what} ${corpus})
        file(MAKE_DIRECTORY ${CMAKE_BINARY_DIR}/corpus-${what})
    else()
        target_sources(${name} PRIVATE fuzz/driver.c)
        add_test(NAME ${name} COMMAND ${name} --seed 1 --mutations 20000 --seconds 5 ${corpus})
    endif()
    set_tests_properties(${name} PROPERTIES LABELS fuzz TIMEOUT 300 ENVIRONMENT "${SANITIZER_ENV}")
endforeach()

# ---- sim: consensus under a seeded clock, disk and network; ./dev faults sim runs as many seeds as one likes ----------------

file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/sim/*.c ${CMAKE_CURRENT_SOURCE_DIR}/sim/scale/*.c)
list(APPEND sources ${CMAKE_SOURCE_DIR}/broker/core/peers/route_keys.c ${CMAKE_SOURCE_DIR}/broker/core/routing/filter_entry.c)    # without the rest of that layer
if(SINGLE_THREADED_TESTS)
    add_executable(mainspring-sim ${sources})
    target_link_libraries(mainspring-sim PRIVATE ms_cluster_membership ms_storage_shard)
    set_target_properties(mainspring-sim PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
    # sim_test(NAME ARGUMENTS...)
    function(sim_test name)
        add_test(NAME sim_${name} COMMAND mainspring-sim ${ARGN})
        set_tests_properties(sim_${name} PROPERTIES LABELS sim TIMEOUT 600 ENVIRONMENT "${SANITIZER_ENV}")
        if(name MATCHES "^(finds|long)_")
            set_property(TEST sim_${name} APPEND PROPERTY LABELS long)
            set_property(TEST sim_${name} PROPERTY TIMEOUT 1800)    # it yields to the lint, which runs beside it
        endif()
    endfunction()
    sim_test(slice --seeds 500)
    sim_test(long_slice --seeds 2000)
    sim_test(shortened_pause --seed 15282)
    sim_test(slice_of_replacement --seeds 200 --profile 4)
    sim_test(slice_of_sickness --seeds 30 --profile 5)
    sim_test(slice_of_disks --seeds 20 --profile 7)
    sim_test(slice_of_restored_volumes --seeds 60 --profile 8)
    sim_test(barely_slow_majority --seed 4314)
    sim_test(barely_slow_majority_recovers --seed 4183)
    sim_test(slice_of_shards --seeds 40 --machine shard)
    sim_test(long_slice_of_shards --seeds 150 --machine shard)
    sim_test(slice_of_queues --seeds 60 --profile 4 --machine queues)
    sim_test(slice_of_sessions --seeds 60 --machine sessions --all-met)
    sim_test(equal_seeds_run_equally --seeds 50 --twice)
    sim_test(equal_seeds_run_equally_with_shards --seeds 10 --twice --machine shard)
    sim_test(equal_seeds_run_equally_with_sessions --seeds 5 --twice --machine sessions)
    sim_test(scale --scale --clients 300000)
    # What is broken on purpose is found: a simulator that finds nothing proves nothing.
    sim_test(finds_ack_before_sync --must-fail --seeds 5000 --ack-before-sync)
    sim_test(finds_vote_not_synced --must-fail --seeds 5000 --vote-not-synced)
    sim_test(finds_trim_before_image --must-fail --seeds 5000 --trim-before-image)
    sim_test(finds_unnumbered_appends --must-fail --seeds 100 --machine queues --rule-off numbered_appends)
    sim_test(finds_histories_unchecked --must-fail --seeds 100 --profile 8 --histories-unchecked)
    sim_test(finds_half_requests --must-fail --seeds 5000 --half-requests)
    foreach(rule rrel_before_pubcomp epoch_in_receipts wput_before_publish wrel_before_pubrel done_with_wrel
                 gassign_before_publish)
        sim_test(finds_${rule}_off --must-fail --seeds 2000 --machine sessions --rule-off ${rule})
    endforeach()
    foreach(rule hung_disk slow_disk cut_link one_side patience fit_majority return_if_needed clock_majority clock_at_start
                 time_goes_back)
        sim_test(finds_${rule}_off --must-fail --seeds 300 --profile 5 --health-off ${rule})
    endforeach()
    foreach(rule full_withdraws full_peer_refuses return_to_shrink lease_is_contact)
        sim_test(finds_${rule}_off --must-fail --seeds 300 --profile 7 --health-off ${rule})
    endforeach()
    # sim_finds_row(ROW ARGUMENTS...): a row of the guard is off; arguments where seeds seldom come across it
    function(sim_finds_row row)
        sim_test(finds_guard_row_${row}_off --must-fail --seeds 10000 --guard-off ${row} ${ARGN})
    endfunction()
    sim_finds_row(1 --profile 3 --nodes 3)
    sim_finds_row(5)
    sim_finds_row(6 --profile 2 --nodes 3)
    sim_finds_row(9)
    sim_finds_row(12)
    sim_finds_row(13 --nodes 1 --profile 1)
    sim_finds_row(14 --nodes 3 --groups 1)
    sim_finds_row(15 --nodes 1)
endif()

# ---- sim/federation: the federation link over a seeded store and network; ./dev faults sim-federation ------------------------

if(SINGLE_THREADED_TESTS)
    file(GLOB_RECURSE sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/sim/federation/*.c
        ${CMAKE_SOURCE_DIR}/bridge/federation/retained/*.c)
    set(real connection/session.c lanes/capture.c lanes/deliver.c lanes/withheld_commands.c routing/grants.c routing/routes.c)
    list(TRANSFORM real PREPEND ${CMAKE_SOURCE_DIR}/bridge/federation/)
    add_executable(mainspring-sim-federation ${sources} ${real} sim/dice.c ../broker/core/hook.c ../broker/core/receipts/hold.c)
    target_compile_definitions(mainspring-sim-federation PRIVATE FED_SIMULATED LOG_COMPONENT=LOG_OF_BRIDGE)
    target_link_options(mainspring-sim-federation PRIVATE LINKER:--wrap=clock_gettime LINKER:--wrap=random_u64)
    target_link_libraries(mainspring-sim-federation PRIVATE ms_bridge_federation_protocol)
    set_target_properties(mainspring-sim-federation PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
    foreach(rule none group_marks wait_for_store mark_check slow_delivery timelines)
        add_test(NAME sim_federation_broken_${rule} COMMAND mainspring-sim-federation --first 2001 --seeds 1000 --broken ${rule})
        set_tests_properties(sim_federation_broken_${rule} PROPERTIES LABELS sim TIMEOUT 600 ENVIRONMENT "${SANITIZER_ENV}")
    endforeach()
    foreach(model outages restores failovers)
        foreach(rule none publishers)
            set(name sim_federation_${model}_broken_${rule})
            add_test(NAME ${name} COMMAND mainspring-sim-federation --model ${model} --seeds 150 --broken ${rule})
            set_tests_properties(${name} PROPERTIES LABELS sim TIMEOUT 600 ENVIRONMENT "${SANITIZER_ENV}")
        endforeach()
    endforeach()
endif()

# ---- models: what was designed, searched through before it was built; without any of its rules each must fail ---------

file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/sim/models/*.c)
add_executable(mainspring-models ${sources})
target_include_directories(mainspring-models PRIVATE ${CMAKE_SOURCE_DIR})
target_compile_options(mainspring-models PRIVATE -O2)    # nothing of the broker's: not ours to sanitize
target_compile_definitions(mainspring-models PRIVATE _GNU_SOURCE)
set_target_properties(mainspring-models PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
add_test(NAME sim_models COMMAND mainspring-models)
set_tests_properties(sim_models PROPERTIES LABELS "sim;long" TIMEOUT 300)

# ---- house: the layering, the READMEs, and that the checks can fail -------------------------------------------------

if(EXISTS ${CMAKE_CURRENT_SOURCE_DIR}/check_layering.py)
    add_test(NAME layering COMMAND /usr/bin/python3 ${CMAKE_CURRENT_SOURCE_DIR}/check_layering.py ${CMAKE_SOURCE_DIR})
    add_test(NAME layering_can_fail COMMAND /usr/bin/python3 ${CMAKE_CURRENT_SOURCE_DIR}/check_layering.py --self-test)
    add_test(NAME readmes_can_fail COMMAND /usr/bin/python3 ${CMAKE_CURRENT_SOURCE_DIR}/check_readmes.py --self-test)
    add_test(NAME references_can_fail COMMAND /usr/bin/python3 ${CMAKE_CURRENT_SOURCE_DIR}/reference_docs.py --self-test)
    set_tests_properties(layering layering_can_fail readmes_can_fail references_can_fail PROPERTIES LABELS house TIMEOUT 600)
endif()

file(STRINGS ${CMAKE_SOURCE_DIR}/dev LAST_LINTED REGEX "^LAST_LINTED=")
string(REGEX REPLACE "^LAST_LINTED=([0-9a-f]+).*" "\\1" LAST_LINTED "${LAST_LINTED}")

# What gcc compiles clang compiles, too. Once is enough: in the preset that ./dev test runs first.
if(MAINSPRING_SANITIZE MATCHES address AND CMAKE_C_COMPILER_ID STREQUAL GNU)
    add_test(NAME clang_accepts COMMAND /usr/bin/python3 ${CMAKE_CURRENT_SOURCE_DIR}/check_clang.py ${CMAKE_BINARY_DIR})
    add_test(NAME clang_can_refuse COMMAND /usr/bin/python3 ${CMAKE_CURRENT_SOURCE_DIR}/check_clang.py --self-test)
    add_test(NAME format COMMAND /usr/bin/python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/format.py)
    add_test(NAME lint COMMAND /usr/bin/python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/lint/lint.py --build ${CMAKE_BINARY_DIR}
        --since ${LAST_LINTED})
    add_test(NAME lint_can_fail
        COMMAND /usr/bin/python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/lint/lint.py --build ${CMAKE_BINARY_DIR} --self-test)
    set_tests_properties(clang_accepts clang_can_refuse format lint lint_can_fail PROPERTIES LABELS house TIMEOUT 3600)    # on idle time
    set_property(TEST clang_accepts clang_can_refuse format lint lint_can_fail references_can_fail APPEND PROPERTY LABELS long)
    set_tests_properties(lint PROPERTIES COST 1000)    # the longest starts first
endif()

# ---- a Paho C client for tests/integration; not ours to sanitize ----------------------------------------------------

find_library(PAHO_C paho-mqtt3cs)
if(PAHO_C)
    add_executable(paho_c_client support/mqtt/paho_c_client.c)
    target_compile_definitions(paho_c_client PRIVATE _GNU_SOURCE)
    target_link_libraries(paho_c_client PRIVATE ${PAHO_C} PkgConfig::JANSSON Threads::Threads)
endif()

# ---- disks that lose and fail, clocks that jump: preloaded by tests/integration; not ours to sanitize -----------------

foreach(shim power_cut slow_sync clock_step double_close small_machine)
    add_library(${shim} MODULE support/faults/${shim}.c)
    target_compile_definitions(${shim} PRIVATE _GNU_SOURCE)
    target_link_libraries(${shim} PRIVATE dl)
    set_target_properties(${shim} PROPERTIES PREFIX lib LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests/support)
endforeach()
add_executable(bad_sector support/faults/bad_sector.c)
target_compile_definitions(bad_sector PRIVATE _GNU_SOURCE)
set_target_properties(bad_sector PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests/support)

# ---- what log, state, shard and access rules cost on this machine; run by hand ----------------------------------------

foreach(bench bench_log bench_state bench_shard bench_acl)
    add_executable(${bench} support/${bench}.c)
    target_link_libraries(${bench} PRIVATE ms_storage_shard ms_auth_authn ms_auth_authz)
    set_target_properties(${bench} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests/support)
endforeach()

# ---- a server that speaks Kafka's protocol, for tests/integration; not ours to sanitize --------------------------------

if(MAINSPRING_WITH_KAFKA)
    add_executable(kafka_server support/servers/kafka_server.c)
    target_compile_definitions(kafka_server PRIVATE _GNU_SOURCE)
    target_link_libraries(kafka_server PRIVATE ${KAFKA_LIBS} PkgConfig::JANSSON)
    set_target_properties(kafka_server PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests/support)
endif()

# ---- every program that a Python test may start; ./dev test PATH builds only these --------------------------------------

add_custom_target(process_test_programs)
foreach(program mainspring mainspring-bench mainspring-modbus mainspring-plantsim paho_c_client kafka_server bench_acl
                power_cut slow_sync clock_step double_close)
    if(TARGET ${program})
        add_dependencies(process_test_programs ${program})
    endif()
endforeach()
