"""Runs the commands of a guide as they are printed. A guide is a series of numbered sections in a page of docs/, or one section that has a fixture.

All `sh` blocks of these sections run in one bash, which stops at the first command that fails. A `text` block shows whole lines that
the `sh` block before it must print. Copy them from a real run: times, IDs and the ports of clients may differ, as VARYING lists.

What only the test needs, such as starting a broker or waiting for it, is in the guide's fixture, if it has one: the script
support/guides/PAGE.sh, or PAGE--HEADING.sh. It names every block of the guide, in order, by its first words:

    #run WORDS           runs a `sh` block
    #append FILE WORDS   appends a block of another language to FILE
"""
import os
import re
import signal
import subprocess
from contextlib import suppress

from support.nodes.broker import ROOT, _die_with_parent, binary

DOCS = ROOT / "docs"
FIXTURES = ROOT / "tests/support/guides"
TIMEOUT_S = 180
START_OF_BLOCK, END_OF_BLOCK = "--- start of block ---", "--- end of block ---"
VARYING = re.compile(r"""\d{4}-\d\d-\d\dT[\d:.]+(Z|\+00:00)    # a time
                       | \b1\d{12}\b                            # Unix milliseconds
                       | \b[0-9A-Fa-f]{32,}\b                   # a message ID or a fingerprint
                       | (?<=\d:)[3-6]\d{4}\b                   # a port that the kernel chose""", re.VERBOSE)


def guides_of(page):
    """Maps the name of each guide to its text. Steps of the third level belong to the heading above them: "PAGE: HEADING"."""
    guides, above = {}, None
    for level, heading, text in re.findall(r"^(###?) ([^\n]*)\n((?:```.*?^```|.)*?)(?=^###? |\Z)", (DOCS / page).read_text(), re.MULTILINE | re.DOTALL):
        if re.match(r"\d+\. ", heading):
            name = page if level == "##" else f"{page}: {above}"
            guides[name] = guides.get(name, "") + text
        elif level == "##":
            above = heading
            if fixture_of(f"{page}: {heading}").exists():
                guides[f"{page}: {heading}"] = text
    return guides


def fixture_of(name):
    page, _, heading = name.partition(": ")
    suffix = "--" + "-".join(re.findall(r"\w+", heading.lower())) if heading else ""
    return FIXTURES / f"{(DOCS / page).stem}{suffix}.sh"


def blocks_of(name):
    """Pairs of commands and the lines that they must print."""
    blocks = []
    for language, body in re.findall(r"^```(\w*)\n(.*?)^```$", guides_of(name.partition(":")[0])[name], re.MULTILINE | re.DOTALL):
        assert language in ("sh", "text") or fixture_of(name).exists(), f"{name} has a block that is neither run nor compared: {body}"
        if language != "text":
            blocks.append((body, []))
        else:
            blocks[-1][1].extend(body.splitlines())
    return blocks


def script_of(name, part=slice(None)):
    bodies = [body for body, _ in blocks_of(name)[part]]
    start, end = f"echo '{START_OF_BLOCK}'\n", f"echo '{END_OF_BLOCK}'\n"
    if not fixture_of(name).exists():
        return "".join(start + body + end for body in bodies)

    def insert_block(marker):
        file, words, body = marker[1], marker[2], bodies.pop(0)
        assert body.startswith(words), f"{fixture_of(name)} expects {words!r}, but the next block is: {body}"
        return start + (f"cat >> {file} <<'END_OF_FILE'\n{body}END_OF_FILE\n" if file else body) + end

    script = re.sub(r"^ *#(?:run|append (\S+)) (.*)\n", insert_block, fixture_of(name).read_text(), flags=re.MULTILINE)
    assert not bodies, f"{fixture_of(name)} leaves out: {bodies}"
    return (FIXTURES / "common.sh").read_text() + script


def missing_lines(shown: list[str], output: str) -> list[str]:
    """The lines that a page shows and that are not whole lines of the output."""
    printed = {VARYING.sub("", line).rstrip() for line in output.splitlines()}
    return [line for line in shown if VARYING.sub("", line).rstrip() not in printed]


def run_guide(name, folder, env=None, enter=(), part=slice(None)):
    """Call it inside a network namespace, because the guides use fixed ports.

    `env` has the variables that the page asks its reader to set. `enter` is a command that runs the shell on another system.
    `part` selects blocks, for a guide whose reader acts between them.
    """
    blocks = blocks_of(name)[part]
    work, tools, transcript = folder / "work", folder / "bin", folder / "transcript"
    work.mkdir()
    tools.mkdir()
    (tools / "mainspring").symlink_to(os.path.abspath(binary()))
    script = script_of(name, part) + "wait\n"
    with transcript.open("w") as output:
        shell = subprocess.Popen([*enter, "bash", "-e", "-c", script], cwd=work, stdin=subprocess.DEVNULL, stdout=output, stderr=output,
                                 env={**os.environ, "PATH": f"{tools}:{os.environ['PATH']}", "HOME": str(work), **(env or {})},
                                 start_new_session=True, preexec_fn=_die_with_parent)
    try:
        with suppress(subprocess.TimeoutExpired):
            shell.wait(TIMEOUT_S)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)    # the brokers of a guide that failed
    printed = transcript.read_text()
    logs = "".join(f"\n{log.name}:\n{log.read_text()}" for log in sorted(work.glob("*.log")))
    assert shell.wait() == 0, printed[-3000:] + logs
    assert not re.search(r"Sanitizer|runtime error:", logs), logs
    for (_, shown), text in zip(blocks, printed.split(END_OF_BLOCK)):
        output = text.rpartition(START_OF_BLOCK)[2]
        assert not missing_lines(shown, output), f"the page shows {missing_lines(shown, output)}, but the output is:{output}{logs}"
