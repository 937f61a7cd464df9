# shellcheck shell=bash
# Part of ./dev: the stages of the tests.

# ThreadSanitizer cannot place its shadow under some kernels' address randomisation.
no_aslr() {
    if setarch -R true 2>/dev/null; then setarch -R "$@"; else "$@"; fi
}

# The CPU time of all programs that ./dev has started and waited for, with their children.
cpu_seconds() {
    awk -v ticks="$(getconf CLK_TCK)" '{ sub(/.*\) /, ""); print int(($14 + $15) / ticks) }' "/proc/$$/stat"    # cutime and cstime
}

# stage TITLE BUDGET COMMAND...: prints the time beside the budget in seconds, and the CPU time. Time never fails a test.
stage() {
    local title=$1 budget=$2 began=$SECONDS cpu_before
    shift 2
    cpu_before=$(cpu_seconds)
    "$@"
    STAGE_TIMES+=$(printf '%-24s %4d s of %4d s, CPU %4d s' "$title" $((SECONDS - began)) "$budget" $(($(cpu_seconds) - cpu_before)))$'\n'
}

begin_results() {
    STAGE_TIMES=""
    rm -rf "$RESULTS"
    mkdir -p "$RESULTS"
}

end_results() {
    say "stages"
    printf '%sCPU time in all: %d s\n\n' "$STAGE_TIMES" "$(cpu_seconds)" | tee "$RESULTS/stages.txt"
    "$PYTHON" -B tests/durations.py "$RESULTS" || failed=1
    "$PYTHON" tests/count_results.py "$RESULTS" || failed=1
    exit "$failed"
}

AS_USER=()    # the command that runs a stage as another user

# begin_as_user NAME: root runs the next stages as that user, who can write only to the results and to a new home folder.
begin_as_user() {
    # With 127.0.0.1 as the only address, AI_ADDRCONFIG makes every IPv4 lookup fail.
    local own_network=(unshare --net sh -c 'ip link set lo up && ip address add 127.0.0.2/8 dev lo && exec "$@"' sh)

    USER_HOME=$(mktemp -d /tmp/mainspring-home.XXXXXX)
    trap 'rm -rf "$USER_HOME"' EXIT
    mkdir -p build/dev/Testing build/pycache
    chown -R "$1" "$USER_HOME" "$RESULTS" build/dev/Testing
    # The user cannot make the namespace that keeps the simulators of Azure from the network.
    "${own_network[@]}" true 2>/dev/null || own_network=()
    AS_USER=("${own_network[@]}" setpriv --reuid "$1" --regid "$(id -g "$1")" --clear-groups
        env -u TMPDIR -u XDG_RUNTIME_DIR -u XDG_CACHE_HOME -u XDG_CONFIG_HOME "HOME=$USER_HOME" "USER=$1" "LOGNAME=$1"
        "PATH=$(command -v gcc cmake node | xargs dirname | tr '\n' :)/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin")
    "${AS_USER[@]}" test -r "$PWD/dev" || die "the user $1 cannot read $PWD"
    "${AS_USER[@]}" git config --global safe.directory "$PWD"
    export MAINSPRING_ROOT_TESTS=$PWD/$RESULTS/root-tests.txt
}

# Runs what the user had to skip.
test_as_root() {
    local tests=()

    [ ! -e "$MAINSPRING_ROOT_TESTS" ] || mapfile -t tests < <(sort -u "$MAINSPRING_ROOT_TESTS")
    AS_USER=()
    unset MAINSPRING_ROOT_TESTS
    [ ${#tests[@]} = 0 ] || run_pytest as-root build/dev/mainspring "${tests[@]}"
}

# run_ctest NAME PRESET ARGUMENTS... leaves build/results/NAME.xml. Many unit tests wait for the disk, so two run per core.
run_ctest() {
    local name=$1 preset=$2
    shift 2
    say "ctest: $name"
    no_aslr "${AS_USER[@]}" ctest --test-dir "build/$preset" --output-on-failure --no-tests=error -j $(($(nproc) * 2)) \
        --output-junit "$PWD/$RESULTS/$name.xml" "$@" || failed=1
}

DISTURBER=()    # a program that run_pytest starts pytest with

# run_pytest NAME BINARY ARGUMENTS... leaves build/results/NAME.xml. Tests wait for processes, disks and servers about half of
# the time, so three run per core unless -n says otherwise.
run_pytest() {
    local name=$1 binary=$2 tools=${2%/*}
    shift 2
    [ "$tools" != build/edge ] || tools=build/release
    say "pytest: $name"
    rm -f "$RESULTS/$name.xml"
    MAINSPRING_BIN="$PWD/$binary" MAINSPRING_BUILD="$PWD/$tools" PYTHONHASHSEED=1 \
        TSAN_OPTIONS="halt_on_error=0:exitcode=66:suppressions=$PWD/tests/tsan.supp" \
        UBSAN_OPTIONS=print_stacktrace=1 \
        no_aslr "${AS_USER[@]}" "${DISTURBER[@]}" "${CACHED_PYTHON[@]}" -m pytest -q -p no:cacheprovider -p tests.durations_plugin \
            ${MAINSPRING_ROOT_TESTS:+-p tests.root_plugin} -n $(($(nproc) * 3)) --dist loadgroup \
            --durations=10 --junitxml="$RESULTS/$name.xml" "$@" </dev/null || failed=1
}

# ---- stages of the tests; nothing compiles while tests run ----

# The linters need only the CPU, and the process tests often wait for timers. So the linters run beside the other stages, at
# idle priority. Their shell ends only in end_lint, so that their CPU time counts for that stage.
begin_lint() {
    coproc LINT {
        trap - INT QUIT    # a background job ignores them
        chrt --idle --pid 0 $BASHPID || true
        run_ctest lint dev -L long -LE sim &>"$RESULTS/lint.log"
        read -r
        exit "$failed"
    }
    LINT_SHELL=$LINT_PID
}

end_lint() {
    echo >&"${LINT[1]}"
    wait "$LINT_SHELL" || failed=1
    cat "$RESULTS/lint.log"
}

# test_suite USER PART: either may be empty. The C tests and the checks belong to the last part.
test_suite() {
    local user=$1 part=$2

    [ -z "$user" ] || begin_as_user "$user"
    [ "${part%/*}" != "${part#*/}" ] || stage check 120 run_ctest check dev -LE long
    stage conformance 20 run_pytest conformance build/dev/mainspring ${part:+"--part=$part"} tests/conformance
    stage integration 460 run_pytest integration build/dev/mainspring ${part:+"--part=$part"} -m "not bulk and not slow" tests/integration
    [ -z "$user" ] || stage "as root" 30 test_as_root
}

# test_area AREA: a folder of tests/integration, or conformance.
test_area() {
    case $1 in
        conformance) run_pytest conformance build/dev/mainspring tests/conformance ;;
        *) run_pytest "$1" build/dev/mainspring "tests/integration/$1" ;;
    esac
}

# These tests may use only the broker, PACKAGES_BUILD and PACKAGES_QUICK.
QUICK_TESTS=(
    tests/integration/durable/test_durable.py::test_{fifteen_kills_at_random_instants,eight_power_cuts}_lose_nothing
    tests/integration/cluster/test_cluster.py::test_acknowledged_messages_survive_the_death_of_each_node_in_turn
    tests/integration/cluster/test_cluster.py::test_sessions_that_are_not_durable_hear_all_nodes
    tests/integration/cluster/test_replicated_queues.py::test_another_node_takes_over_in_the_middle_of_a_backlog
    tests/integration/edge/test_federation_link.py::test_nanomq_conf_sends_and_receives_through_an_outage_and_a_crash
    tests/integration/edge/test_federation_link.py::test_{qos2_publish_sent_again_after_a_crash_crosses_once,site_stays_within_its_grant}
    tests/integration/bridge/test_{rules,emqx_rules}.py
    tests/conformance
    tests/integration/durable/test_durable_sessions.py::test_{q2in_crash_each_step_once_b,q2out_crash_after_publish_same_pid_b}
    tests/integration/durable/test_durable_sessions.py::test_retained_messages_survive_a_crash_and_removed_ones_do_not
    tests/integration/durable/test_durable_sessions.py::test_mosquittos_programs_find_what_they_were_promised
    tests/integration/auth/test_authentication.py::test_{users_of_the_built_in_database,a_reload_changes_who_is_let_in}
    tests/integration/auth/test_authentication.py::test_an_authenticator_that_cannot_be_set_up_lets_nobody_in
    tests/integration/auth/test_{acl,access_removed}.py
)

# Does not return. It leaves STRICT empty, because other compiler options would rebuild the broker of ./dev run.
test_quick() {
    need "${PACKAGES_BUILD[@]}" "${PACKAGES_QUICK[@]}"
    need_disk 2000
    begin_results
    stage build 30 build_preset release mainspring power_cut
    stage quick 240 run_pytest quick build/release/mainspring -m "not bulk and not controls" "${QUICK_TESTS[@]}"
    end_results
}

# ./dev test quick runs QUICK_TESTS on the same build. The three extra workers are for tests that wait for timers during most of
# the stage, such as the group federation-restore. The completeness ledger runs here only with three nodes.
test_features() {
    local ledger=tests/integration/edge/test_completeness_ledger.py::test_no_answer_hides_a_missing_message_and_what_is_undisturbed_becomes_complete

    run_pytest features build/release/mainspring tests/integration -m "feature and not bulk and not controls" \
        -n $(($(nproc) * 3 + 3)) "${QUICK_TESTS[@]/#/--deselect=}" "--deselect=${ledger}[1-1]"
}

test_release_conformance() {
    run_pytest release-conformance build/release/mainspring tests/conformance
}

# Without test controls a barrier waits for the broker's timers, so more tests run at once.
test_release_build() {
    local release=build/release/mainspring ordinary="not bulk and not controls"

    test_release_conformance
    run_pytest release-single-node $release -m "$ordinary" -n $(($(nproc) * 5)) tests/integration \
        --ignore=tests/integration/{cluster,azure}
    run_pytest release-cluster-azure $release -m "$ordinary" tests/integration/{cluster,azure}
    run_pytest release-bulk $release -m "bulk and not controls" -n "$(nproc)" tests/integration
}

STATIC_AREAS=(durable auth protocol edge)    # what a gateway does. A test of something that the file lacks skips itself.

test_static_file() {
    local static=build/edge/mainspring-edge

    run_pytest static-conformance $static tests/conformance
    run_pytest static-single-node $static -m "not controls and not bulk" -n $(($(nproc) * 5)) "${STATIC_AREAS[@]/#/tests/integration/}"
}

# Under qemu, as a Cortex-A7, and without the system calls that came after Linux 4.4.
test_armhf_file() {
    local armhf=build/edge-armhf/mainspring-edge edge=tests/integration/edge
    local DISTURBER=(conf/deploy/edge/with-armhf.sh "$armhf" "$PYTHON" tests/support/nodes/old_kernel.py)

    run_pytest armhf-conformance $armhf tests/conformance -n "$(nproc)"
    run_pytest armhf $armhf -n "$(nproc)" tests/long/test_edge_outage.py tests/integration/durable/test_stored_format.py \
        $edge/test_old_kernel.py $edge/test_devices.py::test_values_of_every_type_arrive_exactly_from_one_request \
        $edge/test_opcua.py::test_{each_policy_gives_a_subscription,writes_are_converted_by_the_type_of_the_node}
    MAINSPRING_ARMHF=$armhf run_pytest armhf-with-amd64 build/edge/mainspring-edge -n "$(nproc)" tests/long/edge_armhf.py
}

# test_shipped NAME ARGUMENTS...: with the release build as the cloud, and the static file as the gateway.
test_shipped() {
    STATIC_FILE=$PWD/build/edge/mainspring-edge run_pytest "$1" build/release/mainspring "${@:2}"
}

test_factory_slice() {
    test_shipped factory-slice tests/long/factory_slice.py tests/long/test_line_slice.py tests/long/hardening.py \
        -k "not upgrade" -n 2
    run_pytest static-slice build/edge/mainspring-edge tests/integration/operate/test_crash_report.py \
        tests/integration/durable/test_store_salvage.py
}

# A short case of each long test that docs/evaluate/guarantees.md cites.
test_guarantees() {
    local matrix=tests/long/test_delivery_matrix.py

    run_pytest guarantees build/release/mainspring -n "$(nproc)" tests/long/test_soak_slice.py tests/long/test_default_ledger.py \
        "tests/long/test_exactly_once_under_faults.py::test_each_message_has_one_key_while_nodes_are_killed[true]" \
        $matrix::test_every_kind_of_sender_and_receiver_has_its_row \
        "$matrix::test_a_receiver_in_trouble_harms_only_itself["{broker-action-full,three_gateways-link-full}"]" \
        "$matrix::test_a_receiver_in_trouble_harms_only_itself[gateway-"{session-stuck,queue-short_disk}"]" \
        tests/long/test_full_volumes.py::test_a_queue_gives_space_back_while_it_drains \
        "tests/long/test_overload_table.py::test_an_overloaded_node_serves_clients_and_loses_nothing_durable[queue-large-gateway]"
}

# run_released NAME ARGUMENTS...: guides of the last release on the new program. Exactly those in released_failures.txt fail.
run_released() {
    run_pytest "released-$1" build/release/mainspring -p tests.released_plugin "${@:2}"
}

# The guides run with the last release's own pages and tests. Its upgrade guide begins with the release before, so this
# release's takes its place.
test_last_release() {
    local old=$MAINSPRING_RELEASES/$LAST_RELEASE

    run_pytest upgrades build/release/mainspring tests/long/test_{release_fixtures,upgrade_stored_data,upgrade_losses,rolling_upgrade,feature_levels}.py \
        tests/long/test_slow_guides.py::test_upgrade_guide \
        tests/long/test_fleet_releases.py::test_an_update_from_an_earlier_release_can_be_reverted_until_it_is_finished \
        -n $(($(nproc) * 2))
    run_released guides "$old"/tests/integration/*/test_*guide*.py
    run_released slow-guides "$old/tests/long/test_slow_guides.py" -k "not upgrade_guide" -n 3
}

# $CSHARP_TOOLS is a folder for .NET and NSwag; what it lacks is installed. Without micromamba, the test skips.
test_csharp_client() {
    export CSHARP_TOOLS=${CSHARP_TOOLS:-$PWD/build/csharp}
    if [ ! -d "$CSHARP_TOOLS/dotnet" ] && command -v micromamba >/dev/null; then
        micromamba create -q -y -p "$CSHARP_TOOLS/dotnet" -c conda-forge dotnet-sdk=10 dotnet-aspnetcore=10
    fi
    if [ -d "$CSHARP_TOOLS/dotnet" ] && [ ! -d "$CSHARP_TOOLS/npm" ]; then
        npm install --prefix "$CSHARP_TOOLS/npm" nswag@14.8.0
    fi
    run_pytest csharp build/release/mainspring tests/long/csharp_client.py -n 0
}

test_thread_sanitizer() {
    run_ctest unit-tsan tsan -L unit
    run_pytest integration-tsan build/tsan/mainspring tests/integration -m tsan -n $(($(nproc) * 2))
}

# ---- the short loop ----

# The CMake targets of the C tests in a file or folder.
c_test_targets() {
    find "$1" -path 'tests/unit/*' -name 'test_*.c' -o -path 'tests/fuzz/*' -name 'fuzz_*.c' |
        sed -E 's|^tests/fuzz/||; s|^tests/unit/(.*/)test_|test_\1|; s|\.c$||; s|[/-]|_|g' | sort
}

# build_for_python_tests PRESET PATH...
build_for_python_tests() {
    local preset=$1 files
    shift

    mapfile -t files < <(find "${@%%::*}" -name '*.py')
    build_preset "$preset" process_test_programs
    if grep -q build/minimal "${files[@]}"; then build_preset minimal mainspring; fi
    if grep -q support.nodes.releases "${files[@]}" && [[ " $*" = *" tests/long"* ]]; then build_last_release; fi
    if grep -qE 'old_writer|OLD_WRITER' "${files[@]}"; then build_releases_for_long_tests; fi
}

# test_paths PATH... [-k NAME] [--repeat N] [--preset NAME]; does not return
test_paths() {
    local preset=dev rounds=1 name="" path found targets=() python_paths=() options=(-n 0)

    while [ $# != 0 ]; do
        case $1 in
            -k) name=${2:?-k needs a part of the name of a test} && shift ;;
            --repeat) rounds=${2:-} && shift $(($# > 1)) ;;
            --preset) preset=${2:?--preset needs a name, such as quick or tsan} && shift ;;
            -*) die "unknown option $1 (see ./dev test --help)" ;;
            *)
                path=$(realpath -m --relative-to=. "$1")
                [[ -e ${path%%::*} && $path = tests/* ]] || die "no such file or folder in tests/: $1"
                mapfile -t found < <(c_test_targets "${path%%::*}")
                targets+=("${found[@]}")
                case $path in
                    tests/conformance* | tests/integration* | tests/long* | tests/model*) python_paths+=("$path") ;;
                    *) [ ${#found[@]} != 0 ] || die "$1 has no unit, fuzz, conformance, integration or long test" ;;
                esac ;;
        esac
        shift
    done
    [[ $rounds =~ ^[1-9][0-9]*$ ]] || die "--repeat needs a number, got \"$rounds\""
    [ $((${#targets[@]} + ${#python_paths[@]})) != 0 ] || die "name a test file or folder (see ./dev test --help)"

    if [ ${#python_paths[@]} != 0 ]; then need_for_paths "${python_paths[@]}"; else need "${PACKAGES_BUILD[@]}" libcmocka-dev ccache; fi
    begin_results
    [ ${#targets[@]} = 0 ] || stage build 45 build_preset "$preset" "${targets[@]}"
    [ ${#python_paths[@]} = 0 ] || stage build 45 build_for_python_tests "$preset" "${python_paths[@]}"
    if [ ${#targets[@]} != 0 ]; then
        stage "C tests" 15 run_ctest c-tests "$preset" --repeat "until-fail:$rounds" \
            -R "^($(IFS='|' && echo "${targets[*]#test_}"))\$"
    fi
    if [ ${#python_paths[@]} != 0 ]; then
        # Starting the workers takes longer than a few tests do.
        [ -n "$name" ] && [ "$rounds" = 1 ] || options=()
        [ "$rounds" = 1 ] || DISTURBER=(tests/support/faults/stalls.py)
        export PYTHONPATH=$PWD/tests${PYTHONPATH:+:$PYTHONPATH}
        stage "Python tests" 15 run_pytest python-tests "build/$preset/mainspring" -p repeat_plugin --repeat "$rounds" \
            "${options[@]}" ${name:+-k "$name"} "${python_paths[@]}"
    fi
    end_results
}
