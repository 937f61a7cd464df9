# shellcheck shell=bash
# Part of ./dev: the tools that Debian lacks. ./dev checks them, and never installs them.

shopt -s extglob

declare -A TOOL_NAMES=([gcc]=GCC [cmake]=CMake [node]=Node.js)
declare -A TOOL_MINIMUMS=([gcc]=16 [cmake]=4.4 [node]=26)

# Prints nothing if the tool is missing.
version_of_tool() {
    local option=--version

    [ "$1" != gcc ] || option=-dumpfullversion
    { "$1" $option 2>/dev/null || true; } | sed -nE '1s/^[^0-9]*([0-9.]+).*/\1/p'
}

# need_tools TOOL...: stops with one message about all that are missing or too old.
need_tools() {
    local tool version faults=""

    for tool in "$@"; do
        version=$(version_of_tool "$tool")
        printf '%s\n' "${TOOL_MINIMUMS[$tool]}" "$version" | sort --version-sort --check=quiet ||
            faults+="    ${TOOL_NAMES[$tool]} ${TOOL_MINIMUMS[$tool]} or later (found on PATH: ${version:-none})"$'\n'
    done
    [ -z "$faults" ] || die "this command needs
${faults}Debian 12 and 13 have only older versions. To get them from conda-forge, install micromamba, and run as root:
    conf/deploy/dev/install-tools.sh
docs/start/install.md has the details."
}

# tools_of_verb VERB ARGUMENT...: for test files, need_for_paths finds out whether they use Node.js.
tools_of_verb() {
    case "$* " in
        "help "* | "clean "* | "fmt "* | "image --from-source "* | "bench "*"--list "* | "test-deploy kube "*--context*) ;;
        "run "*) [ -n "${MAINSPRING_BIN:-}" ] || echo gcc cmake ;;
        "test quick "* | "test "*/*[!0-9]" "* | "bench --only "@(regressions|federation|edge)" "*) echo gcc cmake ;;
        @(test|test-long|lint|demo|coverage|bench)" "* | "faults "@(line|factory)" "* | "test-deploy "@(edge|azure-live)" "*)
            echo gcc cmake node ;;
        *) echo gcc cmake ;;
    esac
}
