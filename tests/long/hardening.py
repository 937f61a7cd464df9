"""The hardening of the shipped programs, read from their files. MAINSPRING_BIN is the release build, and STATIC_FILE the static file."""
import os
import re
import subprocess
from pathlib import Path

import pytest

from support.nodes.broker import binary

OPTIONS_BY_MACHINE = {"X86-64": ("-fstack-clash-protection", "-fcf-protection"),
                      "AArch64": ("-fstack-clash-protection", "-mbranch-protection=standard"),
                      "ARM": ()}    # clang has neither for it


def readelf(file, *options):
    return subprocess.check_output(["readelf", "--wide", *options, file], text=True, errors="replace", timeout=120)


def machine_of(program):
    return re.search(r"Machine:.* (\S+)", readelf(program, "--file-header"))[1]


@pytest.fixture(params=["mainspring", "mainspring-plantsim", "static"])
def program(request):
    return Path(os.environ["STATIC_FILE"]) if request.param == "static" else binary().with_name(request.param)


def test_no_segment_is_both_writable_and_executable(program):
    segments = readelf(program, "--segments")
    assert "GNU_STACK" in segments and "RWE" not in segments


def test_the_program_is_position_independent_with_full_relro(program):
    assert "GNU_RELRO" in readelf(program, "--segments")
    if machine_of(program) != "ARM":    # conf/deploy/edge/static.cmake says why
        dynamic = readelf(program, "--dynamic")
        assert re.search(r"Flags:.* NOW.* PIE", dynamic) and "TEXTREL" not in dynamic


def test_the_program_needs_nothing_of_the_compiler_at_run_time(program):
    assert not re.search(r"\((RPATH|RUNPATH)\)|libgcc_s|libstdc\+\+|libatomic", readelf(program, "--dynamic"))


def test_the_code_was_compiled_with_the_hardening_options(program):
    """The compiler records its options in the debug information, which our code and open62541 have. Debian's archives have none."""
    unstripped = f"{program}.debug" if program.name == "mainspring-edge" else program
    command_lines = re.findall(r"(?:GNU C\d+ 1[6-9]\.|clang version 2[2-9]\.).* -g(?:1|line-tables-only) .*", readelf(unstripped, "--string-dump=.debug_str"))
    assert command_lines
    for option in ("-fstack-protector-strong", *OPTIONS_BY_MACHINE[machine_of(program)]):
        assert [line for line in command_lines if option not in line] == [], option


@pytest.mark.parametrize("archive", ["libms_broker_lib_base.a", "libraries/usr/lib/libcurl.a"])
def test_the_archives_of_the_static_file_check_their_stacks_and_buffers(archive):
    symbols = readelf(Path(os.environ["STATIC_FILE"]).parent / archive, "--symbols")
    assert "UND __stack_chk_fail" in symbols and re.search(r"UND __\w+_chk$", symbols, re.MULTILINE)
