"""HTTP 500 is the server's fault, until a record has got it for `refuse_after` while other records are accepted."""
import re

import pytest

from support.nodes.data_path import DataPath, action
from support.servers.targets import HttpServer
from support.waiting import eventually

REFUSE_AFTER_S = 300    # the default
MANY_ATTEMPTS = 12      # an ambiguous error refuses a record after eight


@pytest.fixture
def server():
    """Fails each record whose body is in `failing`."""
    with HttpServer() as started:
        started.failing = set()
        started.answer = lambda request: 500 if request[3].decode() in started.failing else 200
        yield started


def http(server, name, options=""):
    return action("http", name, f'url = "{server.url}"', f'path = "/{name}", body = "${{payload}}"', options)


def send(b, client, *texts):
    b.publish(client, *(("a", text) for text in texts))


def taken(server, name="a"):
    return [body.decode() for _, path, _, body, status in server.requests if path == f"/{name}" and status == 200]


def attempts(server, text):
    return sum(request[3] == text.encode() for request in server.requests)


def fail_beside_others(b, server, text, count):
    """Records of another key are accepted between the attempts. Each takes two seconds of the broker's time."""
    eventually(lambda: attempts(server, text))
    for _ in range(count):
        before = attempts(server, text)
        b.advance_clock(2)
        send(b, "good", "other", "other")
        eventually(lambda: attempts(server, text) > before or b.metric("http:a", "queuing") == 0)


def dead_letters(b):
    b.hurry_until(lambda: b.metric("http:a", "queuing") == 0, step=0.5)
    return [letter["record"]["payload"] for letter in b.drained("http:a")]


def test_records_that_fail_for_too_long_are_refused_and_their_key_goes_on(server):
    server.failing = {"bad 1", "bad 2"}
    with DataPath(http(server, "a")) as b:
        send(b, "odd", "bad 1", "bad 2", "after")
        fail_beside_others(b, server, "bad 1", MANY_ATTEMPTS)
        assert set(taken(server)) == {"other"} and b.metric("http:a", "failed") == 0
        b.advance_clock(REFUSE_AFTER_S)
        assert dead_letters(b) == ["bad 1", "bad 2"] and taken(server)[-1] == "after"


def test_a_new_record_gets_the_whole_time_although_the_last_one_of_its_key_was_refused(server):
    server.failing = {"bad", "unlucky"}
    with DataPath(http(server, "a")) as b:
        send(b, "odd", "bad")
        fail_beside_others(b, server, "bad", 1)
        b.advance_clock(REFUSE_AFTER_S)
        assert dead_letters(b) == ["bad"]
        send(b, "odd", "unlucky")
        fail_beside_others(b, server, "unlucky", MANY_ATTEMPTS)
        server.failing = set()
        assert dead_letters(b) == ["bad"] and "unlucky" in taken(server)


def test_the_only_key_gets_past_its_bad_records_and_a_fallback_takes_them(server):
    server.answer = lambda request: 500 if request[1] == "/a" and request[3].startswith(b"bad") else 200
    fallback = "actions.http.a.fallback_actions = [{ kind = reference, type = http, name = spare }]\n"
    with DataPath(http(server, "a") + http(server, "spare") + fallback) as b:
        send(b, "only", "bad 1", "bad 2", "first", "second")
        eventually(lambda: attempts(server, "bad 1") > 1)
        b.advance_clock(REFUSE_AFTER_S)
        assert dead_letters(b) == [] and b.drained("http:spare") == []
        assert taken(server) == ["first", "second"] and taken(server, "spare") == ["bad 1", "bad 2"]


def test_an_outage_beyond_the_limit_that_ends_key_by_key_refuses_nothing(server):
    server.failing = {"early", "late"}
    with DataPath(http(server, "a")) as b:
        send(b, "two", "late")
        send(b, "one", "early")
        eventually(lambda: attempts(server, "early") > 1)
        b.advance_clock(2 * REFUSE_AFTER_S)
        b.hurry_until(lambda: b.status("http:a")[1].startswith("stalled: HTTP 500"))
        server.failing = {"late"}
        eventually(lambda: taken(server) == ["early"])
        fail_beside_others(b, server, "late", MANY_ATTEMPTS)
        server.failing = set()
        assert dead_letters(b) == [] and "late" in taken(server)


def test_request_ttl_ends_the_wait_of_a_failing_record(server):
    server.failing = {"bad"}
    with DataPath(http(server, "a", "request_ttl = 10m, refuse_after = infinity")) as b:
        send(b, "odd", "bad")
        eventually(lambda: attempts(server, "bad") > 1)
        b.advance_clock(600)
        assert dead_letters(b) == [] and b.metric("http:a", "dropped.expired") == 1
        send(b, "odd", "after")
        assert dead_letters(b) == [] and taken(server) == ["after"]


def test_after_an_outage_a_rejected_record_is_shown_and_needs_only_two_accepted_ones_to_be_refused(server):
    server.answer = lambda request: 404 if request[3] == b"bad" else 500 if request[3].decode() in server.failing else 200
    server.failing = {"early"}
    with DataPath(http(server, "a")) as b:
        send(b, "plc", "early")
        eventually(lambda: attempts(server, "early"))
        server.failing = set()
        assert b.drained("http:a") == []
        send(b, "plc", "bad", "1", "2", "3", "4")
        assert [letter["record"]["payload"] for letter in b.drained("http:a")] == ["bad"]
        assert taken(server) == ["early", "1", "2", "3", "4"]
        eventually(lambda: b.status("http:a") == ("connected", ""))


def test_the_status_names_the_record_that_waits_while_others_pass(server):
    server.failing = {"bad"}
    with DataPath(http(server, "a")) as b:
        send(b, "odd", "bad")
        fail_beside_others(b, server, "bad", 1)
        assert re.match(r'records wait: record \d+ with the key "odd" is retried: HTTP 500',
                        eventually(lambda: send(b, "good", "other") or (status := b.status("http:a"))[0] == "connected" and status[1]))
