"""Scripts read the output and the exit code of `ctl`, so both stay as the transcripts beside this file have them.

A transcript has each command behind "$ ", then its output, then its exit code unless that is 0. A command that ends with "| head N"
is compared in its first N lines, and one that ends with "| sort" in any order. "| until TEXT" repeats a command until
it prints TEXT: a kick returns before the socket is closed and the filters are swept. RECORD_CTL=1 rewrites the outputs.
"""
import contextlib
import json
import os
import re
import shlex
from pathlib import Path

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import answers, ctl, ok, request, talk
from support.nodes.releases import previous_program
from support.waiting import eventually

SETTINGS = """
node.workers = 1
streams.enable = true
mqtt.exclusive_subscription = true
sysmon.os.cpu_high_watermark = "100%"
sysmon.os.sysmem_high_watermark = "100%"
authentication = [{ mechanism = password_based, backend = built_in_database }]
listeners.tcp.default.enable_authn = false
rule_engine.rules.copy { sql = "SELECT payload FROM \\"p/#\\"", actions = [{ function = console }] }
"""
VOLATILE = [
    (r"\d{4}-\d\d-\d\dT[\d:.]+(\+00:00|Z)", "TIME"),
    (r"\b1\d{12}(\d{3})?\b", "MILLISECONDS"),
    (r"(?<=127\.0\.0\.1:)\d+", "PORT"),
    (r"(?<![\d.])0\.\d+\.\d+(-\w+)?(?![\d.])", "VERSION"),
    (r"(?<=export-)[\d.-]+", "DATE."),
]


def answer_to(node, line):
    command, _, shaping = line.partition(" | ")
    if shaping.startswith("until "):
        assert eventually(lambda: shaping.removeprefix("until ") in answer_to(node, command))
        return ""
    words = shlex.split(command.replace("FOLDER", str(node.folder)))
    head, _, body = talk(node, request(*words)).decode().partition("\r\n\r\n")
    text = body.replace(str(node.folder), "FOLDER")
    for pattern, name in VOLATILE:
        text = re.sub(pattern, name, text)
    lines = text.splitlines(keepends=True)
    if shaping:
        lines = sorted(lines) if shaping == "sort" else lines[:int(shaping.removeprefix("head "))]
    code = re.search(r"X-Exit-Code: (\d+)", head)[1]
    return "".join(lines) + ("" if code == "0" else f"[exit {code}]\n")


def assert_transcript(node, name):
    file = Path(__file__).with_name(name)
    commands = re.findall(r"^\$ (.*)", file.read_text(), re.M)
    actual = "".join(f"$ {line}\n{answer_to(node, line)}" for line in commands)
    if os.environ.get("RECORD_CTL"):
        file.write_text(actual)
    assert commands
    assert actual.splitlines() == file.read_text().splitlines()


@contextlib.contextmanager
def plant(node):
    """A connected client, and an offline one for which two messages wait."""
    with Client(node.port(), 5) as historian:
        assert historian.connect("historian", clean=False, properties=[("session_expiry_interval", 3600)]).code == 0
        historian.subscribe("line/#", 1)
    assert eventually(lambda: "connected=false" in ok(node, "clients", "show", "historian"))
    with Client(node.port(), 5) as plc:
        assert plc.connect("plc/1", username="anna").code == 0
        for topic_filter in ("$share/g/orders", "$exclusive/press"):
            assert plc.subscribe(topic_filter, 1).codes == [1]
        for number in (1, 2):
            assert plc.publish(f"line/{number}", b"on", 1, retain=number == 1).code == 0
        yield


def test_each_command_of_a_single_node_answers_as_recorded():
    """Without a REST listener."""
    with Broker(SETTINGS + "dashboard.listeners.http.enable = false\n") as node:
        assert eventually(lambda: answers(node))
        (node.folder / "good.conf").write_text("mqtt.max_inflight = 7\n")
        (node.folder / "bad.conf").write_text("mqtt.max_inflight = many\n")
        with plant(node):
            assert_transcript(node, "ctl_single.txt")


def test_the_commands_for_files_of_the_node_answer_as_recorded():
    with Broker(SETTINGS + "mqtt.max_topic_levels = 9\nauthorization.no_match = deny\n") as node:
        assert eventually(lambda: answers(node))
        for name, text in {"good.conf": "mqtt.max_inflight = 7\nretainer.max_payload_size = 2MB\n", "less.conf": "mqtt.max_inflight = 8\n",
                           "fixed.conf": "mqtt.max_topic_levels = 5\n", "empty.conf": "",
                           "open.conf": 'authorization.sources = [{ type = file, rules = "{allow, all}." }]\n'}.items():
            (node.folder / name).write_text(text)
        assert_transcript(node, "ctl_files.txt")


@pytest.mark.parametrize("old_node", [None, pytest.param(0, marks=pytest.mark.slow), pytest.param(1, marks=pytest.mark.slow)])
def test_the_commands_that_cover_a_cluster_answer_as_recorded(old_node):
    """Also during a rolling upgrade, in which either node may be of the last release."""
    cluster = Cluster(2, SETTINGS)
    if old_node is not None:
        cluster.nodes[old_node].program = previous_program()
    with cluster as (one, two), plant(two):
        assert_transcript(one, "ctl_cluster.txt")
        ok(two, "traces", "start", "taken", "topic", "a/#", "--here")
        assert answer_to(one, "traces start taken topic b/#") == (
            "trace topic b/# successfully\nOn node n2@127.0.0.1: [error] trace topic b/#: there is such a trace already\n"
            "Error: not every node has made the change. Repeat it with --here on the nodes named above.\n[exit 1]\n")
        assert re.search(r"\[warning\].*alarm_is_activated.*cluster_change_incomplete/trace/taken", one.log_text())
        assert answer_to(one, "trace stop topic b/#") == "stop tracing topic b/# successfully\n"    # the other node lacks it


def test_an_alarm_is_listed_as_recorded():
    def listed(*words):
        return next(row for row in json.loads(ok(node, "alarms", *words, "--json"))["data"] if row["name"] == "reload_failed")

    with Broker() as node:
        node.write_conf(node.conf_file.read_text() + "mqtt.max_inflight = many\n")
        assert ctl(node, "conf", "reload").returncode == 1
        assert re.search(r'^Alarm\(reload_failed, message=".+", node=emqx@127.0.0.1, since \d{1,2} s\)$', ok(node, "alarms", "list"), re.M)
        active = listed("list")
        assert list(active)[:4] == ["name", "message", "details", "activate_at"] and list(active)[-1] == "node"
        ok(node, "alarms", "deactivate", "reload_failed")
        cleared = listed("history")
        assert cleared.pop("deactivate_at") >= active["activate_at"] and cleared == active and "duration" not in active


@pytest.mark.slow
def test_long_lists_are_whole_as_recorded():
    with Broker() as node:
        for number in range(1100):
            with Client(node.port(), 5) as c:
                assert c.connect(f"c{number}", properties=[("session_expiry_interval", 3600)]).code == 0
                c.subscribe(f"t/{number}", 0)
        for listing in ("clients", "subscriptions", "topics"):
            assert eventually(lambda listing=listing: len(set(ok(node, listing, "list").splitlines())) == 1100), listing


def test_a_destructive_command_prints_the_consequences_that_the_dashboard_gets():
    with Broker(SETTINGS) as node, plant(node):
        ok(node, "streams", "create", "s", "s/#")
        ok(node, "mq", "create", "q", "q/#")
        session = "Its session is deleted, with 2 waiting messages.\n"
        last_node = "This is the last node in service: every client is then refused.\n"
        for command, sentences in (
            ("banned add clientid historian 60", session + "Its retained messages are hidden, and it cannot connect while the ban lasts.\n"),
            ("subscriptions del historian line/#", "The messages that wait for this subscription are deleted. The session has 2 waiting messages in all.\n"),
            ("subscriptions del historian other/#", ""),
            ("clients kick historian", session),
            ("streams delete s", "This deletes 0 messages.\n"),
            ("mq delete q", "This deletes 0 messages.\n"),
            ("drain", last_node),
            ("rebalance start --evacuation --redirect-to other:1883", last_node + "The drain lasts until you stop it, also after a restart.\n"),
        ):
            assert ok(node, *command.split(), "--dry-run") == sentences + "Nothing was changed.\n"
        assert "subscriptions=1, inflight=0, awaiting_rel=0, delivered_msgs=0, enqueued_msgs=2," in ok(node, "clients", "show", "historian")
        assert (ok(node, "banned", "list"), ok(node, "eviction", "status")) == ("No bans.\n", "Eviction status: disabled\n")

        for command, sentences in (("clients kick historian", session), ("mq delete q", "This deletes 0 messages.\n")):
            result = ctl(node, *command.split())
            assert (result.returncode, result.stdout, result.stderr) == (0, "ok\n", sentences)
        assert "This deletes" not in ctl(node, "mq", "delete", "q").stderr
