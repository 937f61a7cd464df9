"""The broker as its operator meets it: starting, checking, reloading, stopping, dying."""
import contextlib
import json
import os
import re
import resource
import signal
import socket
import struct
import subprocess
import time
from itertools import chain, islice

import pytest

from support.waiting import eventually
from support.nodes.broker import ROOT, Broker, BrokerFailed, binary
from support.nodes.ports import free_port
from support.mqtt.mqtt_raw import CONNACK, DISCONNECT, PINGREQ_BYTES, PUBACK, Client, ack, publish
from support.nodes.ctl import ok

END = 60.0    # seconds it may take; a sanitizer build on a busy machine


def run(*args, conf=None, tmp_path=None, timeout=60):
    if conf is not None:
        file = tmp_path / "mainspring.conf"
        file.write_text(conf)
        args = (*args, "-c", file)
    return subprocess.run([binary(), *args], capture_output=True, text=True, stdin=subprocess.DEVNULL,
                          timeout=timeout, cwd=tmp_path)


def said(result):
    return result.stdout + result.stderr


# --- version, help, check ----------------------------------------------------


def test_version_is_the_projects():
    version = re.search(r"project\(mainspring VERSION ([\d.]+)", (ROOT / "CMakeLists.txt").read_text()).group(1)
    result = run("version")
    assert result.returncode == 0 and re.fullmatch(rf"mainspring {version} \(commit ([0-9a-f]{{8}}|unknown)\)\n", result.stdout)
    assert run("--version").stdout == result.stdout


def test_an_unknown_command_is_an_error():
    result = run("sart")
    assert result.returncode != 0 and "sart" in said(result)


def test_an_unknown_option_is_an_error():
    result = run("--no-such-option")
    assert result.returncode != 0 and "no-such-option" in said(result)


def test_check_accepts_a_good_file(tmp_path):
    result = run("check", conf='mqtt.max_packet_size = "2MB"\n', tmp_path=tmp_path)
    assert result.returncode == 0, said(result)


def test_check_names_file_line_and_what_is_allowed(tmp_path):
    result = run("check", conf='\nmqtt {\n  max_qos_allowed = 7\n}\n', tmp_path=tmp_path)
    assert result.returncode != 0
    assert re.search(r"mainspring\.conf:3\b", said(result)), said(result)
    assert "max_qos_allowed" in said(result) and "2" in said(result)


def test_check_reports_every_error(tmp_path):
    result = run("check", conf='mqtt.max_qos_allowed = 7\nmqtt.max_inflight = often\n', tmp_path=tmp_path)
    assert result.returncode != 0
    assert "max_qos_allowed" in said(result) and "max_inflight" in said(result)


def test_check_only_warns_of_an_unknown_key_and_names_the_nearest(tmp_path):
    result = run("check", conf='mqtt.max_paket_size = "2MB"\n', tmp_path=tmp_path)
    assert result.returncode == 0, said(result)
    assert "max_paket_size" in said(result) and "max_packet_size" in said(result)
    assert re.search(r"mainspring\.conf:1\b", said(result)), said(result)


def test_check_names_the_line_of_a_syntax_error(tmp_path):
    result = run("check", conf='mqtt {\n  max_qos_allowed = 1\n', tmp_path=tmp_path)
    assert result.returncode != 0 and "mainspring.conf" in said(result)


def test_check_of_a_missing_file_is_an_error(tmp_path):
    result = run("check", "-c", tmp_path / "not-there.conf")
    assert result.returncode != 0 and "not-there.conf" in said(result)


def test_check_touches_nothing(tmp_path):
    run("check", conf="mqtt.max_qos_allowed = 1\n", tmp_path=tmp_path)
    assert [p.name for p in tmp_path.iterdir()] == ["mainspring.conf"]


def test_the_environment_wins_over_the_file(tmp_path, monkeypatch):
    monkeypatch.setenv("EMQX_MQTT__MAX_QOS_ALLOWED", "7")
    result = run("check", conf="mqtt.max_qos_allowed = 1\n", tmp_path=tmp_path)
    assert result.returncode != 0 and "EMQX_MQTT__MAX_QOS_ALLOWED" in said(result), said(result)


# --- starting ----------------------------------------------------------------


def test_a_wrong_value_stops_the_start():
    with pytest.raises(BrokerFailed, match="max_qos_allowed"):
        with Broker("mqtt.max_qos_allowed = 7"):
            pass


def test_the_process_id_is_in_the_data_folder():
    with Broker() as b:
        assert int((b.data_dir / "pid").read_text()) == b.pid


def test_a_port_in_use_is_named():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        b = Broker(f'listeners.tcp.default.bind = "127.0.0.1:{port}"')
        try:
            with b:
                pytest.fail("started on a port that is taken")
        except BrokerFailed as failed:
            assert str(port) in str(failed) and re.search("in use|address", str(failed), re.I), failed


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


@pytest.mark.skipif(not has_ipv6(), reason="no IPv6 on loopback")
@pytest.mark.parametrize("bind", ("[::1]:0", "::1:0", "[::]:0"))
def test_a_listener_on_ipv6(bind, client_id):
    with Broker(f'listeners.tcp.six.bind = "{bind}"') as b:
        with Client(b.port("tcp:six"), host="::1") as c:
            assert c.connect(client_id).code == 0


def test_an_access_rule_keeps_an_address_out(client_id):
    with Broker('listeners.tcp.default.access_rules = ["deny 127.0.0.1/32", "allow all"]') as b:
        with Client(b.port()) as c:
            assert c.expect_close() == []


def test_a_second_broker_on_the_same_data_is_refused():
    with Broker() as b:
        result = run("-c", b.conf_file, "--data", b.data_dir)
        assert result.returncode != 0 and str(b.data_dir) in said(result), said(result)
        with Client(b.port()) as c:
            assert c.connect("still here").code == 0


@pytest.mark.parametrize("word", ("start", "foreground", "console"))
def test_the_words_emqx_users_type(word, tmp_path):
    data = tmp_path / "data"
    conf = tmp_path / "mainspring.conf"
    conf.write_text('listeners.tcp.default.bind = "127.0.0.1:0"\ndashboard.listeners.http.bind = "127.0.0.1:0"\n'
                    + "".join(f"listeners.{k}.default.enable = false\n" for k in ("ssl", "ws", "wss")))
    process = subprocess.Popen([binary(), word, "-c", conf, "--data", data], stdin=subprocess.DEVNULL,
                               stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        assert eventually(lambda: (data / "listeners").exists() or process.poll() is not None)
        assert process.poll() is None
        process.send_signal(signal.SIGTERM)
        assert process.wait(END) == 0
    finally:
        process.kill()
        process.wait()


def test_workers_with_tables_of_their_own_have_more_descriptors_than_one_process_may(client_id):
    with Broker("node.workers = 4\nnode.private_fd_tables = true") as b, contextlib.ExitStack() as stack:
        most = len(os.listdir(f"/proc/{b.pid}/fd")) + 250
        resource.prlimit(b.pid, resource.RLIMIT_NOFILE, (most, most))

        def connected(name):
            c = stack.enter_context(Client(b.port()))
            assert c.connect(f"{client_id}{name}").code == 0
            return c

        clients = [connected(i) for i in range(300)]
        clients[0].subscribe("t", qos=1)
        clients[-1].publish("t", b"across", qos=1)
        assert clients[0].message().payload == b"across"
        for word in ("stop", "start"):
            ok(b, "listeners", word, "tcp:default")
        assert connected("late").is_open() and clients[1].is_open()


# --- stopping ----------------------------------------------------------------


@pytest.mark.tsan
@pytest.mark.parametrize("how", (signal.SIGTERM, signal.SIGINT))
def test_a_stop_signal_drains_and_ends_within_a_bound(how, client_id):
    with Broker(listeners=("tcp", "ssl", "ws", "wss")) as b:
        clients = [Client(b.port(), version) for version in (5, 5, 4)]
        for n, c in enumerate(clients):
            assert c.connect(f"{client_id}{n}").code == 0
        b.process.send_signal(how)
        assert b.process.wait(END) == 0
        for c in clients:
            packets = c.expect_close()
            if c.version == 5:
                assert [(p.type, p.code) for p in packets] == [(DISCONNECT, 0x8B)]    # Server shutting down
            c.close()


def test_a_node_that_waits_for_the_others_of_its_cluster_can_be_stopped(tmp_path):
    conf = f"""
        listeners {{ tcp.default.enable = false, ssl.default.enable = false, ws.default.enable = false, wss.default.enable = false }}
        dashboard.listeners.http.bind = 0
        log.console.level = info
        cluster {{ discovery_strategy = static, static.seeds = ["127.0.0.1:{(port := free_port())}", "127.0.0.1:{(absent := free_port())}"] }}
        cluster.link {{ bind = "127.0.0.1:{port}", ssl_options.enable = false }}"""
    (tmp_path / "c.conf").write_text(conf)
    process = subprocess.Popen([binary(), "-c", tmp_path / "c.conf", "--data", tmp_path / "data"], stdin=subprocess.DEVNULL,
                               stderr=subprocess.PIPE, text=True)
    with process:
        said = next(line for line in process.stderr if "cluster_waiting_for_nodes" in line)
        assert "have=1 want=2" in said and "[info]" in said
        assert any(f'no_answer_from="127.0.0.1:{absent}"' in line for line in chain([said], islice(process.stderr, 20)))
        process.terminate()
        assert "stopped before it had started" in process.stderr.read()
    assert process.returncode == 0


def test_what_was_acknowledged_before_the_stop_was_delivered(client_id, topic):
    with Broker() as b:
        with Client(b.port()) as sub, Client(b.port()) as pub:
            sub.connect(client_id + "s")
            sub.subscribe(topic, qos=0)
            pub.connect(client_id + "p")
            for n in range(200):
                pub.publish(topic, str(n).encode(), qos=1)
            b.process.send_signal(signal.SIGTERM)
            got = [p.payload for p in sub.expect_close() if p.type == 3]
        assert got == [str(n).encode() for n in range(200)]
        assert b.process.wait(END) == 0


def test_a_second_sigterm_does_not_hang_it(client_id):
    with Broker() as b:
        with Client(b.port()) as c:
            c.connect(client_id)
            for _ in range(3):
                b.process.send_signal(signal.SIGTERM)
                time.sleep(0.02)
            assert b.process.wait(END) is not None


def test_a_stop_with_much_queued_is_bounded_and_clean(client_id, topic):
    """Clients that read nothing are not awaited, what is queued is neither delivered first nor handed round a shared
    group, and a build with sanitizers has freed all of it (it would not end with 0)."""
    conf = "mqtt.max_mqueue_len = infinity\nmqtt.max_inflight = 1\nnode.workers = 2\n"
    members, messages = 150, 6000
    with Broker(conf) as b, contextlib.ExitStack() as opened:
        for n in range(members):
            c = opened.enter_context(Client(b.port()))
            c.connect(f"{client_id}{n}")
            c.subscribe(f"$share/g/{topic}", qos=1)
            if n % 10 == 0:
                c.subscribe(topic, qos=1)
        pub = opened.enter_context(Client(b.port()))
        pub.connect(client_id + "p")
        for first in range(0, messages, 100):
            pub.send_bytes(b"".join(publish(topic, bytes(64), 1, 1 + n, 5) for n in range(first, first + 100)))
            for _ in range(100):
                pub.wait_for(PUBACK)
        b.process.send_signal(signal.SIGTERM)
        assert b.process.wait(END) == 0


@pytest.mark.tsan
def test_after_kill_9_it_starts_clean(client_id, topic):
    with Broker() as b:
        with Client(b.port()) as c:
            c.connect(client_id, clean=False, properties={"session_expiry_interval": 600})
            c.subscribe(topic, qos=1)
            c.publish(topic, b"x", qos=1, retain=True)
            b.kill9()
        b.start()
        with Client(b.port()) as c:
            assert c.connect(client_id).code == 0
            c.subscribe(topic, qos=1)
            c.publish(topic, b"again", qos=1)
            assert c.wait_for(3).payload in (b"again", b"x")


@pytest.mark.parametrize("last", ("publish", "puback", "pingreq"))
def test_a_reset_that_comes_with_data_is_noticed_at_once(last, client_id, topic):
    """Neither a write that fails nor keep-alive is needed: the will tells."""
    with Broker("node.workers = 1") as b, Client(b.port()) as watch:
        watch.connect(client_id + "w")
        watch.subscribe(topic, qos=0)
        for n in range(20):
            c = Client(b.port())
            c.connect(f"{client_id}{n}", keepalive=0, will={"topic": topic, "payload": b"gone"})
            c.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))    # close() resets
            b.stand_still()    # so that both wait when it looks
            c.send_bytes({"publish": publish("elsewhere", b"x", version=5), "puback": ack(PUBACK, 7),
                          "pingreq": PINGREQ_BYTES}[last])
            c.sock.close()
            b.go_on()
            assert watch.message().payload == b"gone"


def test_a_session_that_is_kept_counts_as_a_connection_and_not_as_a_live_one(client_id):
    def counts(b):
        numbers = json.loads(ok(b, "broker", "stats", "--json"))
        return numbers["connections.count"], numbers["live_connections.count"]

    with Broker() as b:
        with Client(b.port()) as kept, Client(b.port()) as passing:
            kept.connect(client_id + "k", properties={"session_expiry_interval": 600})
            passing.connect(client_id + "p")
            assert eventually(lambda: counts(b) == (2, 2)), counts(b)
        assert eventually(lambda: counts(b) == (1, 0)), counts(b)
        with Client(b.port()) as again:
            again.connect(client_id + "k", clean=True)
            assert eventually(lambda: counts(b) == (1, 1)), counts(b)
        assert eventually(lambda: counts(b) == (0, 0)), counts(b)


def test_killed_again_and_again_under_load(client_id, topic):
    with Broker() as b:
        for _ in range(3):
            c = Client(b.port())
            c.connect(client_id)
            for n in range(50):
                c.send_bytes(bytes([0x30, 2 + len(topic) + 100]), len(topic).to_bytes(2, "big"), topic.encode(), bytes(100)) \
                    if len(topic) + 102 < 128 else c.publish(topic, bytes(100))
            b.kill9()
            c.close()
            b.start()
        with Client(b.port()) as c:
            assert c.connect(client_id).code == 0


# --- reloading ----------------------------------------------------------------


def reload(b, conf, *words):
    """Replaces what was appended to the configuration, sends SIGHUP, waits until the log says something with words."""
    lines = b.conf_file.read_text().split("# changed\n")[0]
    b.write_conf(lines + "# changed\n" + conf + "\n")
    size = len(b.log_text())
    b.process.send_signal(signal.SIGHUP)

    def spoke():
        new = b.log_text()[size:]
        return new if new and all(w in new for w in words) else None

    new = eventually(spoke)
    assert new, f"the log does not say {words} after SIGHUP: {b.log_text()[size:]!r}"
    return new


def max_qos(b):
    """What a new connection is told."""
    with Client(b.port()) as c:
        return c.connect("").get("maximum_qos", 2)


@pytest.mark.tsan
def test_sighup_applies_what_can_change(client_id):
    with Broker("mqtt.max_qos_allowed = 2") as b:
        with Client(b.port()) as c:
            assert c.connect(client_id).code == 0
            assert max_qos(b) == 2
            reload(b, "mqtt.max_qos_allowed = 1")
            assert eventually(lambda: max_qos(b) == 1)
            assert c.is_open()


def test_sighup_reports_what_needs_a_restart():
    with Broker() as b:
        reload(b, "node.workers = 7", "node.workers", "restart")


def test_a_failed_reload_leaves_the_old_configuration_in_force(client_id):
    with Broker("mqtt.max_qos_allowed = 1") as b:
        with Client(b.port()) as c:
            assert c.connect(client_id).code == 0
            reload(b, "mqtt.max_qos_allowed = 7", "max_qos_allowed")
            assert max_qos(b) == 1
            assert c.is_open()
            reload(b, "mqtt { max_qos_allowed = ")
            assert max_qos(b) == 1


def test_sighup_starts_and_stops_listeners(client_id):
    extra = 'listeners.tcp.extra.bind = "127.0.0.1:0"'

    def listed(b):
        return "tcp:extra" in (b.data_dir / "listeners").read_text()

    with Broker() as b:
        with Client(b.port()) as c:
            assert c.connect(client_id).code == 0
            reload(b, extra)
            assert eventually(lambda: listed(b))
            port = b.port("tcp:extra")
            with Client(port) as other:
                assert other.connect(client_id + "x").code == 0
            reload(b, "listeners.tcp.extra.enable = false\n" + extra)
            assert eventually(lambda: not listed(b))
            with pytest.raises(OSError):
                socket.create_connection(("127.0.0.1", port), timeout=2).close()
            assert c.is_open()


def test_many_reloads_in_a_row(client_id):
    with Broker() as b:
        with Client(b.port()) as c:
            assert c.connect(client_id).code == 0
            for _ in range(30):
                b.process.send_signal(signal.SIGHUP)
                time.sleep(0.01)
            assert c.is_open()
            reload(b, "mqtt.max_qos_allowed = 1")
            assert eventually(lambda: max_qos(b) == 1)


# --- limits -------------------------------------------------------------------


def test_a_connection_that_says_nothing_is_closed():
    with Broker('mqtt.idle_timeout = "1s"') as b:
        with Client(b.port()) as c:
            assert c.expect_close(timeout=14) == []    # the default would be 15 s


def test_connections_beyond_max_connections_are_refused(client_id):
    with Broker("listeners.tcp.default.max_connections = 2") as b:
        with Client(b.port()) as one, Client(b.port()) as two:
            assert one.connect(client_id + "1").code == 0
            assert two.connect(client_id + "2").code == 0
            with Client(b.port()) as three:
                packets = three.expect_close()
                assert all(p.type == CONNACK and p.code != 0 for p in packets)
            assert one.is_open() and two.is_open()
        assert eventually(lambda: accepted(b, client_id))


def accepted(b, client_id):
    try:
        with Client(b.port()) as c:
            return c.connect(client_id).code == 0
    except AssertionError:
        return False


def test_it_leaves_no_file_descriptor_behind(client_id):
    with Broker(listeners=("tcp", "ws")) as b:
        def descriptors():
            return len(os.listdir(f"/proc/{b.pid}/fd"))

        b.api_port()    # all of it has started
        with Client(b.port()) as c:
            c.connect(client_id)
        before = descriptors()
        for n in range(50):
            with Client(b.port()) as c:
                c.connect(f"{client_id}{n}")
        assert eventually(lambda: descriptors() <= before), (before, descriptors())


# --- log ---------------------------------------------------------------------

LOG_FILES = """
log.file {
  path = "${EMQX_LOG_DIR}/emqx.log"
  all { level = debug, formatter = json, path = "${EMQX_LOG_DIR}/deeper/all.log" }
  off { enable = false, path = "${EMQX_LOG_DIR}/off.log" }
}
"""


def test_lines_go_to_every_log_file_that_takes_their_level(tmp_path, monkeypatch, client_id):
    monkeypatch.setenv("EMQX_DEFAULT_LOG_HANDLER", "file")
    monkeypatch.setenv("EMQX_LOG_DIR", str(tmp_path / "log"))
    main, everything = tmp_path / "log/emqx.log", tmp_path / "log/deeper/all.log"
    before = time.time()
    with Broker(LOG_FILES) as b:
        with Client(b.port()) as c:
            assert c.connect(client_id).code == 0
        assert "listener_started" not in b.log_text()    # the console is off

        def lines():
            return [json.loads(line) for line in everything.read_text().rpartition("\n")[0].splitlines()]

        def reload():
            before = main.read_text().count("reloaded changes=")
            b.process.send_signal(signal.SIGHUP)
            assert eventually(lambda: main.read_text().count("reloaded changes=") > before)

        assert any(line["level"] == "info" and line["msg"].startswith("listener_started") for line in lines())
        assert eventually(lambda: any(line.get("clientid") == client_id for line in lines()))
        assert all(before <= line["time"] / 1e6 <= time.time() for line in lines())
        assert "[info]" not in main.read_text()
        assert not (tmp_path / "log/off.log").exists()

        with open(b.conf_file, "a") as conf:
            conf.write("log.file { level = info, off.enable = true, all.enable = false }\n")
        reload()    # which is told before the files are changed
        assert eventually((tmp_path / "log/off.log").exists)
        reload()
        size = everything.stat().st_size
        reload()
        assert everything.stat().st_size == size


@pytest.mark.parametrize(("handler", "console", "file"), (
    ("console", True, False), ("file", False, True), ("both", True, True), (None, True, False)))
def test_the_environment_names_the_default_log_handler(tmp_path, monkeypatch, handler, console, file):
    monkeypatch.setenv("EMQX_DEFAULT_LOG_HANDLER", handler) if handler else monkeypatch.delenv(
        "EMQX_DEFAULT_LOG_HANDLER", raising=False)
    monkeypatch.setenv("EMQX_LOG_DIR", str(tmp_path))
    with Broker() as b:
        b.process.send_signal(signal.SIGHUP)    # says that it reloaded
        log = tmp_path / "emqx.log"
        assert eventually(lambda: "reload" in b.log_text() or not console) and eventually(
            lambda: not file or (log.exists() and "reload" in log.read_text()))
        assert ("reload" in b.log_text()) == console
        assert log.exists() == file


def test_a_log_file_that_cannot_be_opened_is_told_and_the_broker_runs(client_id):
    with Broker('log.file { enable = true, path = "/proc/nowhere/emqx.log" }') as b:
        assert "log_file_failed path=/proc/nowhere/emqx.log" in b.log_text()
        with Client(b.port()) as c:
            assert c.connect(client_id).code == 0
