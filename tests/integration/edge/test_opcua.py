"""The OPC UA driver against node-opcua. All tests share one server and one broker, and each has its own device and variables."""
import hashlib
import json
import ssl
import subprocess
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from support.azure.cloud import Cloud
from support.azure.lake import Lake, parquet
from support.nodes import ctl
from support.nodes.broker import ROOT, Broker
from support.nodes.cluster import Cluster
from support.nodes.data_path import rule
from support.nodes.devices import USERS, Watcher, command, driver_pids, login
from support.nodes.federation_peers import Site, accepting
from support.opcua.cable import Cable
from support.opcua.plc import PASSWORD, Plc, address, device_conf, make_certificate, require_driver
from support.opcua.station import Station, new_values
from support.servers.authority import Authority
from support.waiting import eventually

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("opcua")]

FAST = "period = 50ms"
STOP, RUN = 4, 8
PATIENT = "timeout = 30s"    # for a loaded machine
MOTOR = {"Speed": 1.5, "Running": True, "Name": "M1"}
MOTOR_FIELDS = {"Speed": "Float", "Running": "Boolean", "Name": "STRING"}
DTL = {"YEAR": 2024, "MONTH": 2, "DAY": 29, "WEEKDAY": 5, "HOUR": 23, "MINUTE": 59, "SECOND": 58, "NANOSECOND": 123456789}


@pytest.fixture(scope="module")
def server():
    require_driver()
    with Plc() as started:
        yield started


@pytest.fixture
def plc(server):
    yield server
    server.setFaults({})
    server.setMode(RUN)
    server.trustClients(True)
    server.closeSessions()


@pytest.fixture(scope="module")
def station(server):
    with Station() as started:
        yield started


@pytest.fixture
def read(station, plc):
    """read(tags, settings) starts a device, and returns its recorder."""
    with ExitStack() as stack:
        yield lambda tags, settings="", port=None: stack.enter_context(
            station.reading(lambda name, topic: plc.device(name, topic, tags, f"{FAST}, {PATIENT}\n{settings}", port)))


@pytest.fixture
def cable(plc):
    with Cable([plc.port]) as started:
        yield started


def bare(station, plc, settings):
    """A device without the trust and the login of Plc.device()."""
    return station.reading(lambda name, topic: device_conf(name, topic, plc.port, {"v": "i=2259"}, f"{FAST}, {PATIENT}\n{settings}"))


def sessions_of(plc, device):
    return [session for session in plc.state()["sessions"] if session["name"] == device.name]


def requests(plc, service):
    return plc.state()["requests"].get(service, 0)


def set_all(plc, name, values):
    plc.setAll(name, list(values))


def lose_responses(plc, cable, name, values):
    """The server sends these values, and they do not arrive."""
    cable.loses_responses = True
    set_all(plc, name, values)
    eventually(lambda: cable.lost_bytes and plc.hasSent(name, values[-1]))
    cable.cut()
    cable.loses_responses = False


# ---- security ----

@pytest.mark.parametrize("policy, mode, seen", [("Basic256Sha256", "sign_and_encrypt", "SignAndEncrypt"), ("Basic256Sha256", "sign", "Sign"),
                                                ("Aes128_Sha256_RsaOaep", "sign_and_encrypt", "SignAndEncrypt"),
                                                ("Aes256_Sha256_RsaPss", "sign_and_encrypt", "SignAndEncrypt"), ("None", "none", "None"),
                                                ("Basic256", "sign_and_encrypt", "SignAndEncrypt")])
def test_each_policy_gives_a_subscription(plc, read, policy, mode, seen):
    """The server announces a host that does not exist, and sends its certificate with a chain."""
    name = f"Security.{policy}_{mode}"
    plc.add(name, "Int32", 7)
    device = read({"v": name}, f"security_policy = {policy}, security_mode = {mode}")
    assert device.until("v")["value"] == 7
    assert [(session["policy"], session["mode"]) for session in sessions_of(plc, device)] == [(policy, seen)]


def test_a_server_may_send_its_chain_only_in_the_endpoint(plc, read):
    plc.add("Security.Leaf", "Int32", 7)
    plc.sendChainForSessions(False)
    try:
        assert read({"v": "Security.Leaf"}).until("v")["value"] == 7
    finally:
        plc.sendChainForSessions(True)


def test_an_untrusted_server_gets_no_session(station, plc, tmp_path):
    other, _ = make_certificate(tmp_path, "other", "urn:other")
    before = requests(plc, "CreateSession")
    for trust in ("", f'server_certfile = "{other}"', f'cacertfile = "{other}"',
                  f'security_policy = None, server_certfile = "{other}", username = edge, password = "{PASSWORD}"',
                  f'cacertfile = "{plc.cacertfile}", endpoint = "opc.tcp://localhost:{plc.port}"'):    # the certificate is for 127.0.0.1
        with bare(station, plc, trust) as device:
            assert device.until("state") == {"state": "offline", "reason": "certificate_untrusted"}, trust
            assert device.until("v")["quality"] == "bad"
    assert requests(plc, "CreateSession") == before


def test_a_certificate_that_is_not_der_is_not_trusted(read, plc):
    """The library would not read the certificate that the driver has checked, but look for one in PEM."""
    der = ssl.PEM_cert_to_DER_cert(plc.certfile.read_text())
    with Cable([plc.port]) as cable:
        cable.replacement = der, b"\x30\x80" + der[4:] + b"\0\0"    # BER's indefinite length
        assert read({}, port=cable.port).until("state") == {"state": "offline", "reason": "certificate_untrusted"}


def test_trust_pins_the_offered_certificate_for_one_device(station, plc):
    fingerprint = hashlib.sha256(ssl.PEM_cert_to_DER_cert(plc.certfile.read_text())).hexdigest()
    with bare(station, plc, "") as device:
        device.until("state", reason="certificate_untrusted")
        assert fingerprint in ctl.ok(station, "devices", "list", device.name)
        assert "another fingerprint" in ctl.refused(station, "devices", "trust", device.name, "0" * 64)
        assert fingerprint in ctl.ok(station, "devices", "trust", device.name, fingerprint)
        device.until("v", quality="good")
        station.configure(device_conf(device.name, device.topic, plc.port, {"again": "i=2259"}, PATIENT))
        device.until("again", quality="good")
    with bare(station, plc, f'server_certfile = "{plc.cacertfile}"') as device:
        device.until("state", reason="certificate_untrusted")
        assert "server_certfile" in ctl.refused(station, "devices", "trust", device.name)


def test_an_authority_a_der_file_and_an_own_certificate_are_taken(station, plc, tmp_path):
    der = tmp_path / "plc.der"
    der.write_bytes(ssl.PEM_cert_to_DER_cert(plc.certfile.read_text()))
    own = 'certfile = "{}", keyfile = "{}"'.format(*make_certificate(tmp_path, "edge", "urn:plant:edge"))
    for trust in (f'cacertfile = "{plc.cacertfile}"', f'server_certfile = "{der}"'):
        with bare(station, plc, f"{trust}, {own}") as device:
            assert device.until("v")["quality"] == "good"
            assert [session["client"] for session in sessions_of(plc, device)] == ["urn:plant:edge"]


def test_the_own_certificate_may_be_a_pfx_file_with_a_password(station, plc, tmp_path):
    cert, key = make_certificate(tmp_path, "edge", "urn:plant:pfx")
    subprocess.run(["openssl", "pkcs12", "-export", "-in", cert, "-inkey", key, "-passout", "pass:Tr0ub4dor", "-out", tmp_path / "edge.pfx"],
                   check=True, timeout=60)
    with bare(station, plc, f'cacertfile = "{plc.cacertfile}", certfile = "{tmp_path}/edge.pfx", key_password = Tr0ub4dor') as device:
        assert device.until("v")["quality"] == "good"
        assert [session["client"] for session in sessions_of(plc, device)] == ["urn:plant:pfx"]
        shown = ctl.ok(station, "conf", "show")
        assert "key_password" in shown and "Tr0ub4dor" not in shown


def test_the_overview_counts_device_certificates_near_expiry(plc, tmp_path):
    def device(name, days):
        own = 'certfile = "{}", keyfile = "{}"'.format(*make_certificate(tmp_path, name, f"urn:plant:{name}", days=days))
        return device_conf(name, f"plant/{name}", plc.port, {"v": "i=2259"}, f'{PATIENT}, server_certfile = "{plc.certfile}", {own}')

    with Broker(device("press", 10) + device("oven", 20) + device("saw", 365)) as b:
        eventually(lambda: all(f"device_certificate_expiring/{name}" in ctl.ok(b, "alarms", "list") for name in ("press", "oven")))
        seen = json.loads(subprocess.check_output(["node", ROOT / "tests/support/js/dashboard_health.js", f"http://127.0.0.1:{b.api_port()}/"],
                                                  stdin=subprocess.DEVNULL, timeout=300))
    assert seen["tiles"]["Certificates"] == "2 near expiry"
    assert sum("Renew the certificate that the alarm names, and trust the new one" in entry for entry in seen["attention"]) == 2


def test_refusals_of_the_server_have_their_reasons(station, plc):
    trust = f'server_certfile = "{plc.certfile}"'
    with bare(station, plc, f"{trust}, username = edge, password = wrong") as device:
        assert device.until("state") == {"state": "offline", "reason": "login_refused"}
    plc.trustClients(False)
    with bare(station, plc, trust) as device:
        assert device.until("state") == {"state": "offline", "reason": "certificate_refused"}
        plc.trustClients(True)
        device.until("v", quality="good")
    assert "client.der" in station.log_text() and "wrong" not in station.log_text().replace(str(station.folder), "")
    assert (station.data_dir / "devices/opcua/client-key.pem").stat().st_mode & 0o077 == 0


def test_the_keys_of_a_channel_are_renewed(plc, read):
    plc.setFaults({"keyLifetimeMs": 12_000})
    plc.add("Keys.v", "Int32", 0)
    device = read({"v": "Keys.v"})
    device.until("v", value=0)
    eventually(lambda: plc.keyCount() >= 2, pause=0.5)
    for value in (1, 2):    # the second answers a request with the new keys
        plc.set("Keys.v", value)
        assert "gap" not in device.until("v", value=value)
    assert plc.keyCount() >= 2    # a new channel would count from 1


# ---- values ----

def test_arrays_structures_and_siemens_types_need_no_type_in_the_settings(plc, read):
    cases = {    # type, what the server is given, what is published, dimensions
        "bool": ("Boolean", True, True), "i64": ("Int64", "-9007199254740993", -9007199254740993),
        "u64": ("UInt64", str(2 ** 64 - 1), 2 ** 64 - 1), "real": ("Float", 0.1, 0.1), "lreal": ("Double", 1700000000123.456, 1700000000123.456),
        "text": ("STRING", 'Grüße "A"', 'Grüße "A"'), "ldt": ("DateTime", "2024-03-01T13:45:10.250Z", "2024-03-01T13:45:10.250Z"),
        "bytes": ("ByteString", "00ff80", "AP+A"), "array": ("Float", [1.5, "NaN", -2], [1.5, None, -2]), "empty": ("Int16", [], []),
        "matrix": ("Int16", [1, 2, 3, 4, 5, 6], [[1, 2, 3], [4, 5, 6]], [2, 3]), "word": ("WORD", 65535, 65535),
        "date": ("DATE", 12478, "2024-03-01"), "tod": ("TOD", 49510250, "13:45:10.250"), "s5time": ("S5TIME", 0x2127, 127000),
        "dt": ("DT", [0x24, 0x03, 0x01, 0x13, 0x45, 0x10, 0x25, 0x06], "2024-03-01T13:45:10.250Z"), "char": ("CHAR", 0xe4, "ä"),
        "dtl": ("DTL", DTL, "2024-02-29T23:59:58.123456789Z"), "motor": ("Motor", MOTOR, MOTOR), "motors": ("Motor", [MOTOR, MOTOR], [MOTOR, MOTOR]),
        "recipe": ("Recipe", {"Id": 4, "Weight": 2.5}, {"Id": 4, "Weight": 2.5}),
        "station": ("Station", {"Motors": [MOTOR], "Main": MOTOR, "Count": [1, 2], "Serviced": 12478, "Changed": DTL, "Limits": {"low": 1, "high": 2}},
                    {"Motors": [MOTOR], "Main": MOTOR, "Count": 2 ** 32 + 2, "Serviced": "2024-03-01", "Changed": "2024-02-29T23:59:58.123456789Z",
                     "Limits": {"Low": 1, "High": 2}}),
    }
    for tag, (kind, given, _, *dimensions) in cases.items():
        plc.add(f"Types.{tag}", kind, given, {"dimensions": dimensions[0]} if dimensions else {})
    device = read({tag: f"Types.{tag}" for tag in cases} | {"by_index": 'ns=3;s="Types"."bool"'}, "batch = true")
    assert {tag: device.until(tag)["value"] for tag in cases} == {tag: case[2] for tag, case in cases.items()}
    assert device.until("by_index")["value"] is True


def test_status_and_source_time_reach_the_reading_and_a_bad_tag_spoils_no_other(plc, read):
    plc.add("Status.v", "Int32", 1)
    plc.add("Status.wave", "Float", [3, -3, 3, -3])
    device = read({"v": "Status.v", "missing": "Status.later", "elsewhere": "nsu=urn:none;i=1", "kind": "i=63",
                   "wave": ("Status.wave", "window = 100ms")})
    assert device.until("v")["gap"] is True
    assert [device.until(tag)["reason"] for tag in ("missing", "elsewhere", "kind")] == ["BadNodeIdUnknown", "namespace_unknown", "not_a_variable"]
    assert device.until("wave")["value"] == {"mean": 0, "rms": 3, "min": -3, "max": 3, "peak": 3, "crest": 1}
    for value, status, expected in ((2, "Good", {"value": 2, "quality": "good"}),
                                    (3, "UncertainLastUsableValue", {"value": 3, "quality": "uncertain", "reason": "UncertainLastUsableValue"}),
                                    (4, "BadSensorFailure", {"value": None, "quality": "bad", "reason": "BadSensorFailure"}),
                                    (5, "GoodOverload", {"value": 5, "quality": "good", "reason": "GoodOverload", "gap": True})):
        plc.set("Status.v", value, status, 1700000000120 + value)
        reading = device.until("v")
        assert reading == expected | {"ts": 1700000000120 + value, "received": reading["received"]}


def test_a_structure_without_a_definition_is_read_by_its_members(plc, read):
    plc.setFaults({"noDefinitions": True})
    plc.add("Old.Cell.Motor", "Motor", MOTOR, {"members": MOTOR_FIELDS})
    plc.add("Old.Cell.Count", "Int32", 0)
    plc.add("Old.Opaque", "Recipe", {"Id": 1})
    device = read({"motor": "Old.Cell.Motor", "cell": "Old.Cell", "opaque": "Old.Opaque"})
    assert device.until("motor")["value"] == MOTOR
    assert device.until("cell")["value"] == {"Motor": MOTOR, "Count": 0}
    assert device.until("opaque")["reason"] == "BadDataTypeIdUnknown"
    set_all(plc, "Old.Cell.Count", range(1, 6))
    assert [device.until("cell")["value"]["Count"] for _ in range(5)] == [1, 2, 3, 4, 5]
    plc.set("Old.Cell.Motor.Speed", 0, "BadSensorFailure")
    reading = device.until("motor")
    assert (reading["value"], reading["quality"], reading["reason"]) == (MOTOR | {"Speed": None}, "uncertain", "BadSensorFailure")


def test_limits_that_the_server_does_not_announce_are_kept(plc, read):
    names = [f"Many.v{i}" for i in range(60)]
    plc.addMany(names, "Int32", 1)
    plc.setFaults({"itemsPerCall": 20, "itemsPerSubscription": 25, "items": 55})
    device = read({name[5:]: name for name in names}, "batch = true")
    reasons = [device.until(name[5:]).get("reason") for name in names]
    assert (reasons.count(None), reasons.count("BadTooManyMonitoredItems")) == (55, 5)
    assert max(subscription["items"] for subscription in plc.state()["subscriptions"]) == 25


def test_browse_and_read_need_no_tags_and_list_shows_revised_intervals(station, plc, read):
    names = [f"Shop.Many.v{i}" for i in range(1100)]    # more than one Browse gives
    plc.addMany(names, "Int32", 3)
    plc.add("Shop.Motor", "Motor", MOTOR, {"members": MOTOR_FIELDS})
    plc.add("Shop.Slow", "Int32", 1, {"sampling": 700})
    plc.addMethod("Shop.Start")
    device = read({"slow": "Shop.Slow"})
    device.until("slow")
    assert "revised_period_ms=700" in ctl.ok(station, "devices", "list", device.name)
    rows = json.loads(ctl.ok(station, "devices", "browse", device.name, address("Shop"), "--json"))
    assert sorted(row["address"] for row in rows) == sorted(map(address, [*names, "Shop.Motor", "Shop.Slow"]))
    lines = ctl.ok(station, "devices", "read", device.name, *map(address, ("Shop.Motor", "Shop.Many.v7", "Shop.None"))).splitlines()
    assert len(lines) == 3 and json.dumps(MOTOR, separators=(",", ":")) in lines[0] and "value=3" in lines[1] and "BadNodeIdUnknown" in lines[2]
    assert "BadNodeIdUnknown" in ctl.refused(station, "devices", "browse", device.name, address("Shop.None"))


def test_refused_tags_are_tried_again(plc, read):
    plc.add("Late.first", "Int32", 1)
    device = read({"late": "Late.second"})
    device.until("late", reason="BadNodeIdUnknown")
    plc.add("Late.second", "Int32", 2)
    device.until("late", value=2, gap=True)


def test_a_cpu_in_stop_is_offline_and_takes_no_command(plc, read):
    plc.addMany(["Stop.running", "Stop.constant"], "Boolean", True)
    device = read({"running": ("Stop.running", "writable = true"), "constant": "Stop.constant"}, "writers = [scada]")
    device.until("running", value=True)
    plc.setMode(STOP)
    assert device.command("running", False)["result"] == "offline" and plc.get("Stop.running") is True
    device.until("state", state="offline", reason="cpu_stop")
    stopped = {tag: device.until(tag, quality="bad", reason="cpu_stop") for tag in ("running", "constant")}
    plc.set("Stop.running", False)
    plc.setMode(RUN)
    device.until("state", state="online")
    assert device.until("running", quality="good")["value"] is False
    assert device.until("constant", quality="good", value=True)["ts"] > stopped["constant"]["ts"]


def test_the_window_of_a_scalar_weighs_by_time_and_goes_on_without_changes(plc, read):
    plc.add("Weighed.force", "Double", 0)
    device = read({"force": ("Weighed.force", "window = 1s")})
    device.until("force")
    times = []
    for value in (100, 101, 99, 0):
        times.append(time.time())
        plc.set("Weighed.force", value)
        times.append(time.time())
    device.until("force", lambda window: window["ts"] > times[-1] * 1000 + 1000)
    windows = device.seen["force"]
    assert {b["ts"] - a["ts"] for a, b in zip(windows, windows[1:])} == {1000} and max(w["value"]["max"] for w in windows) == 101
    assert 0 < sum(w["value"]["mean"] for w in windows) <= 101 * (times[-1] - times[0] + 0.005)


def test_siemens_types_are_recognized_in_a_modelled_server_interface(plc, read):
    cases = {"s5time": ("S5TIME", 0x2127, 127000), "date": ("DATE", 12478, "2024-03-01"),
             "dt": ("DT", [0x24, 0x03, 0x01, 0x13, 0x45, 0x10, 0x25, 0x06], "2024-03-01T13:45:10.250Z")}
    for tag, (kind, given, _) in cases.items():
        plc.add(f"Modelled.{tag}", f"AddIn_{kind}", given)
    device = read({tag: (f"Modelled.{tag}", "writable = true") for tag in cases}, "writers = [scada]")
    assert {tag: device.until(tag)["value"] for tag in cases} == {tag: case[2] for tag, case in cases.items()}
    assert device.command("s5time", 5000)["result"] == "ok" and plc.get("Modelled.s5time") == 0x0500


def test_changed_types_and_units_are_read_again_within_the_session(plc, read):
    plc.add("Changed.point", "Point", {"X": 1, "Y": 2})
    plc.renameFields("Changed.point", ["X", "Y"])
    plc.addMany(["Changed.sent", "Changed.written", "Changed.pressure"], "Int16", 1)
    plc.setUnit("Changed.pressure", "bar")
    device = read({"point": "Changed.point", "sent": ("Changed.sent", "writable = true"), "written": ("Changed.written", "writable = true"),
                   "pressure": ("Changed.pressure", "unit = bar")}, "writers = [scada]")
    device.until("point", value={"X": 1, "Y": 2})
    device.until("pressure", quality="good")
    sessions = requests(plc, "CreateSession")
    plc.renameFields("Changed.point", ["Y", "X"])
    plc.set("Changed.point", {"X": 3, "Y": 4})
    assert device.until("point")["value"] == {"Y": 3, "X": 4}
    plc.changeType("Changed.sent", "Float")
    plc.set("Changed.sent", 0.5)
    device.until("sent", value=0.5)
    assert device.command("sent", 1.5)["result"] == "ok"
    plc.changeType("Changed.written", "Float")
    assert [device.command("written", value)["result"] for value in (2, 2.5)] == ["failed", "ok"]
    plc.setUnit("Changed.pressure", "mbar")
    plc.set("Changed.pressure", 1000)
    device.until("pressure", value=1000, unit="mbar", quality="uncertain", reason="unit_mismatch")
    plc.setUnit("Changed.pressure", "bar", False)    # without the bit SemanticsChanged, and without a new value
    device.until("pressure", value=1000, unit="bar", quality="good")
    plc.setUnit("Changed.pressure", "psi", False)
    device.until("pressure", value=1000, unit="psi", quality="uncertain", reason="unit_mismatch")
    assert requests(plc, "CreateSession") == sessions


def test_ctl_shows_a_text_with_a_zero_byte(station, plc, read):
    plc.add("Zero.text", "String", "a\0b")
    device = read({"text": "Zero.text"})
    device.until("text", value="a\0b")
    for verb in ("list", "read"):
        assert 'Tag(text, value="a\\u0000b", quality=good' in ctl.ok(station, "devices", verb, device.name)


# ---- interruptions ----

def test_lost_responses_and_a_cut_cable_lose_no_value(plc, read, cable):
    plc.addMany(["Cut.count", "Cut.constant"], "Int32", 0)
    device = read({"count": "Cut.count", "constant": "Cut.constant"}, port=cable.port)
    device.until("count", value=0)
    sessions = requests(plc, "CreateSession")
    lose_responses(plc, cable, "Cut.count", range(1, 11))
    device.until("state", state="offline", reason="no_answer")
    set_all(plc, "Cut.count", range(11, 21))
    cable.restore()
    device.until("count", value=20)
    assert [(r["value"], "gap" in r) for r in new_values(device.seen["count"])] == [(n, n == 0) for n in range(21)]
    bad, recovered = device.until("constant", quality="bad"), device.until("constant", quality="good", repeat=True)
    assert "gap" not in recovered and recovered["ts"] > bad["ts"]
    assert requests(plc, "CreateSession") == sessions
    eventually(lambda: plc.state()["subscriptions"] == [{"items": 2, "unacknowledged": 0}])


def test_editing_tags_keeps_the_session_and_loses_no_value_of_another(station, plc, read, cable):
    def edit(tags):
        station.configure(plc.device(device.name, device.topic, tags, f"{FAST}, {PATIENT}, writers = [scada]", cable.port))

    plc.addMany(["Edit.old", "Edit.count", "Edit.new", "Edit.late"], "Int32", 0)
    device = read({"old": "Edit.old", "count": "Edit.count"}, "writers = [scada]", cable.port)
    device.until("count", value=0)
    sessions = requests(plc, "CreateSession")
    plc.startCounting("edit", ["Edit.count"], 50)
    edit({"count": ("Edit.count", "description = parts"), "new": ("Edit.new", "writable = true")})
    device.until("old", reason="removed")
    device.until("new", value=0, gap=True)
    assert device.command("new", 7)["result"] == "ok" and plc.get("Edit.new") == 7
    at_edit = plc.get("Edit.count")
    eventually(lambda: plc.get("Edit.count") > at_edit)    # the edit can be faster than one step of the counter
    last = plc.stopCounting("edit")
    device.until("count", value=last)
    cable.cut()
    device.until("state", state="offline")
    edit({"late": "Edit.late", "count": "Edit.count"})
    device.until("late", quality="bad", reason="no_answer")
    plc.set("Edit.count", last + 1)
    cable.restore()
    device.until("late", value=0)
    device.until("count", value=last + 1)
    assert [(r["value"], "gap" in r) for r in new_values(device.seen["count"])] == [(n, n == 0) for n in range(last + 2)]
    assert requests(plc, "CreateSession") == sessions and [s["items"] for s in plc.state()["subscriptions"]] == [2]


def test_a_message_that_cannot_be_republished_is_a_gap_and_leaves_no_old_value(plc, read, cable):
    plc.add("Lost.v", "Int32", 0)
    device = read({"v": "Lost.v"}, port=cable.port)
    device.until("v", value=0)
    plc.setFaults({"noRepublish": True})
    lose_responses(plc, cable, "Lost.v", [1])
    cable.restore()
    reading = device.until("v", quality="good")
    assert (reading["value"], reading.get("gap")) == (1, True)


@pytest.mark.parametrize("size", [1, 3])
def test_values_that_a_full_queue_drops_are_a_gap(plc, read, cable, size):
    name = f"Overflow.v{size}"
    plc.add(name, "Int32", 0)
    device = read({"v": name}, f"queue_size = {size}", port=cable.port)
    device.until("v", value=0)
    cable.cut()
    device.until("state", state="offline")
    set_all(plc, name, range(1, 11))
    cable.restore()
    device.until("v", value=10)
    values = new_values(device.seen["v"])
    assert len(values) < 11 and all(b.get("gap") for a, b in zip(values, values[1:]) if b["value"] != a["value"] + 1)


def test_nothing_is_acknowledged_before_the_broker_has_it(station, plc, read):
    plc.add("Held.v", "Int32", 0)
    device = read({"v": "Held.v"})
    device.until("v", value=0)
    eventually(lambda: plc.state()["subscriptions"] == [{"items": 1, "unacknowledged": 0}])
    station.stand_still()
    try:
        for value in (1, 2, 3, 4):
            plc.set("Held.v", value)
            eventually(lambda: plc.hasSent("Held.v", value))
        assert plc.state()["subscriptions"][0]["unacknowledged"] == 4
    finally:
        station.go_on()
    assert [device.until("v")["value"] for _ in range(4)] == [1, 2, 3, 4]
    eventually(lambda: plc.state()["subscriptions"][0]["unacknowledged"] == 0)


def test_a_lost_session_and_a_silent_subscription_are_replaced_with_a_gap(plc, read):
    plc.add("Silent.v", "Int32", 0)
    device = read({"v": "Silent.v"}, "timeout = 3s")
    device.until("v", value=0)
    for value, fault in enumerate((plc.closeSessions, plc.silenceSubscriptions), 1):
        fault()
        plc.set("Silent.v", value)
        assert device.until("v", value=value).get("gap") is True
    assert len(sessions_of(plc, device)) == 1


def test_a_silent_line_makes_the_device_offline_and_a_write_unknown(plc, read, cable):
    plc.add("Hole.v", "Int32", 0)
    device = read({"v": ("Hole.v", "writable = true")}, "timeout = 3s, writers = [scada]", port=cable.port)
    device.until("v", value=0)
    writes = requests(plc, "Write")
    plc.setFaults({"ignoreWrites": True})
    assert device.command("v", 5)["result"] == "unknown"
    device.until("state", state="offline")
    device.until("state", state="online")
    cable.blackhole(forget=True)
    device.until("state", state="offline", reason="no_answer")
    cable.restore()
    device.until("state", state="online")
    assert requests(plc, "Write") == writes + 1


def driver_status(broker, field):
    children = driver_pids(broker)
    assert len(children) == 1
    if field == "descriptors":
        return len(list(Path(f"/proc/{children[0]}/fd").iterdir()))
    return next(int(line.split()[1]) for line in Path(f"/proc/{children[0]}/status").read_text().splitlines() if line.startswith(field))


def test_a_server_that_is_off_at_the_start_is_tried_for_ever_without_growth(plc, cable):
    """Forty devices make many attempts quickly. AddressSanitizer would keep freed memory, so its quarantine is off."""
    plc.add("Off.v", "Int32", 5)
    cable.cut()
    with Station() as station:
        station.stop()
        station.env["ASAN_OPTIONS"] = "detect_leaks=1:quarantine_size_mb=0:thread_local_quarantine_size_kb=0:malloc_context_size=0"
        station.start()
        others = "".join(plc.device(f"off{i}", f"off/{i}", {"v": "Off.v"}, port=cable.port) for i in range(40))

        def measure_after(attempts):
            wanted = cable.attempts + attempts
            eventually(lambda: cable.attempts >= wanted)
            return driver_status(station, "RssAnon:")

        with station.reading(lambda name, topic: plc.device(name, topic, {"v": "Off.v"}, PATIENT, cable.port) + others) as device:
            device.until("state", state="offline", reason="no_answer")
            before = measure_after(80)
            assert measure_after(120) - before < 4096    # kB; a client of the library has 130
            assert driver_status(station, "descriptors") < 41 * 4 + 20
            station.configure(plc.device(device.name, device.topic, {"v": "Off.v"}, PATIENT, cable.port))
            eventually(lambda: driver_status(station, "Threads:") < 10)
            cable.restore()
            device.until("v", value=5)


# ---- commands and alarms ----

def test_writes_are_converted_by_the_type_of_the_node(plc, read):
    cases = {"int": ("Int16", 0, -300), "real": ("Float", 0, 0.1), "u64": ("UInt64", "0", 2 ** 63 - 1), "text": ("STRING", "", "Maß"),
             "array": ("Int32", [0, 0], [1, 2]), "date": ("DATE", 0, "2024-03-01"), "s5time": ("S5TIME", 0, 127000),
             "dt": ("DT", [0x90, 1, 1, 0, 0, 0, 0, 2], "2024-03-01T13:45:10.250Z"), "dtl": ("DTL", DTL, "2030-01-02T03:04:05Z"),
             "motor": ("Motor", {}, MOTOR), "recipe": ("Recipe", {"Id": 0}, {"Id": 1, "Note": "n"}), "matrix": ("Int16", [0] * 4, [[1, 2], [3, 4]])}
    for tag, (kind, initial, _) in cases.items():
        plc.add(f"Write.{tag}", kind, initial, {"dimensions": [2, 2]} if tag == "matrix" else {})
    plc.add("Write.fixed", "Int32", 0, {"readOnly": True})
    device = read({tag: (f"Write.{tag}", "writable = true") for tag in (*cases, "fixed")}, "writers = [scada]")
    device.until("fixed")
    for tag, (_, _, value) in cases.items():
        assert device.command(tag, value)["result"] == "ok", tag
        device.until(tag, value=value)
    assert (plc.get("Write.date"), plc.get("Write.s5time"), plc.get("Write.dt")) == (12478, 0x2127, [0x24, 3, 1, 0x13, 0x45, 0x10, 0x25, 6])
    for tag, value, result in (("int", 40000, "out_of_range"), ("int", 1.5, "invalid"), ("int", "1", "invalid"), ("array", 1, "invalid"),
                               ("motor", {"Speed": 1}, "invalid"), ("motor", MOTOR | {"More": 1}, "invalid"), ("date", "2023-02-29", "invalid"),
                               ("matrix", [[1, 2], [3]], "invalid"), ("fixed", 1, "not_writable")):
        assert device.command(tag, value)["result"] == result, (tag, value)
    assert plc.get("Write.int") == -300


def test_a_method_takes_its_arguments_in_order_or_by_name(plc, read):
    plc.addMethod("Press.Start")
    device = read({"start": ("Press.Start", "writable = true")}, "writers = [scada]")
    device.until("start", quality="good")
    answers = [device.command("start", value) for value in (["a", 2], {"Count": 3, "Name": "b"}, ["c", -1], ["d"], ["e", 40000], 5)]
    assert [(answer["result"], answer.get("value")) for answer in answers] == [
        ("ok", [4]), ("ok", [6]), ("failed", None), ("invalid", None), ("out_of_range", None), ("invalid", None)]
    assert plc.calls("Press.Start") == [["a", 2], ["b", 3], ["c", -1]]


def test_pending_alarms_are_repeated_in_each_session_and_new_ones_follow(plc, read):
    plc.alarm("Oven.Overheat", True, "too hot", 800)
    device = read({}, "alarms = true")
    pending = device.until("alarm", condition="Overheat")
    assert {key: pending[key] for key in ("message", "severity", "active", "acknowledged", "repeat", "gap")} == {
        "message": "too hot", "severity": 800, "active": True, "acknowledged": False, "repeat": True, "gap": True}
    plc.closeSessions()
    device.until("alarm", message="too hot", repeat=True, gap=True)
    before = int(time.time() * 1000)
    plc.alarm("Oven.Overheat", False, "cooled down")
    cleared = device.until("alarm", message="cooled down")
    assert cleared["active"] is False and cleared["ts"] >= before - 1000 and not {"repeat", "gap"} & set(cleared)


# ---- to the lake ----

@contextmanager
def cloud_with_lake(tmp_path):
    with Cloud(isolated=False) as cloud:
        lake, authority = Lake.of(cloud), Authority(tmp_path, "sites")
        schema = {"value": "long", "ts": "long", "gap": ["null", "boolean"]}
        conf = (accepting(authority) + "node.workers = 1\ndurable.shards = 1\n" + lake.action("lake", parquet(schema, "max_records = 10")) +
                rule("plant", 'SELECT payload.value AS value, payload.ts AS ts, payload.gap AS gap FROM "plant/+/press/count" '
                              "WHERE payload.quality = 'good' AND is_null(payload.repeat)", "azure_data_lake:lake"))
        with Broker(conf) as broker:
            yield lake, authority, broker


def test_values_reach_the_lake_exactly_once_across_lost_responses_and_cut_cables(plc, cable, tmp_path):
    def produce(values):
        plc.setAll("Lake.count", list(values), 1700000000000)

    def await_log(text, times):
        eventually(lambda: site.broker.log_text().count(text) >= times)

    plc.add("Lake.count", "Int32", 0)
    produce([0])
    device = plc.device("press", "plant/north/press", {"count": "Lake.count"}, f"{FAST}, {PATIENT}", cable.port)
    with cloud_with_lake(tmp_path) as (lake, authority, cloud), \
            Site(authority, "north", cloud, 'up = [{ topic = "plant/north/#" }]', device) as site:
        site.connect()
        eventually(lambda: plc.state()["subscriptions"] == [{"items": 1, "unacknowledged": 0}] and requests(plc, "Publish"))
        produce(range(1, 20))
        eventually(lambda: len(lake.blobs("lake")) == 2)
        cable.loses_responses = True
        produce(range(20, 40))
        eventually(lambda: plc.hasSent("Lake.count", 39))
        cable.cut()
        cable.loses_responses = False
        await_log("device_offline", 1)
        site.cut()
        produce(range(40, 60))
        cable.restore()
        await_log("device_online", 2)
        produce(range(60, 80))
        site.connect()
        eventually(lambda: len(lake.blobs("lake")) >= 8)
        rows = lake.readers.duckdb(f"SELECT value, ts, gap FROM read_parquet({lake.download('lake')}) ORDER BY value")
    assert rows == [{"value": n, "ts": 1700000000000 + n, "gap": True if n == 0 else None} for n in range(80)]


def test_a_variable_that_a_download_has_created_again_is_read_with_its_new_type_and_unit(plc, read):
    plc.add("Download.Level", "Int16", 1)
    device = read({"level": "Download.Level"})
    device.until("level", value=1)
    plc.add("Download.Level", "Float", 2.5)
    plc.setUnit("Download.Level", "mm", False)
    device.until("level", quality="bad")
    device.until("level", value=2.5, quality="good", unit="mm")


def test_the_name_of_a_member_is_followed_to_another_node(plc, read):
    block = f"Tank{time.monotonic_ns()}"
    plc.add(f"{block}.Inlet", "Int32", 1)
    plc.add(f"{block}.Spare", "Int32", 2)
    device = read({"tank": block})
    device.until("tank", value={"Inlet": 1, "Spare": 2})
    plc.rename(f"{block}.Inlet", "Outlet")
    plc.rename(f"{block}.Spare", "Inlet")
    device.until("tank", value={"Outlet": 1, "Inlet": 2}, quality="good", gap=True)


def test_siemens_times_are_in_the_zone_that_the_device_names(plc, read):
    plc.add("Zone.Since", "DTL", DTL)
    device = read({"since": ("Zone.Since", "writable = true")}, 'time_zone = "Europe/Berlin", writers = [scada]')
    assert device.until("since")["value"] == "2024-02-29T22:59:58.123456789Z"
    assert device.command("since", "2027-07-15T06:00:00Z")["result"] == "ok"
    device.until("since", value="2027-07-15T06:00:00Z")


# ---- namespaces ----

def next_value(device, tag):
    return device.until(tag, lambda reading: reading["quality"] == "good")["value"]


def test_a_tag_follows_its_namespace_until_it_is_edited_or_trusted(station, plc, read):
    def configure(**indexes):
        tags = {tag: (f"ns={index};i=6001", "writable = true") for tag, index in indexes.items()}
        station.configure(plc.device(device.name, device.topic, tags, f"{FAST}, {PATIENT}\nwriters = [scada]"))

    first = plc.arrangeNamespaces({"urn:oven": 180, "urn:press": 7})
    device = read({}, "writers = [scada]")
    configure(oven=first)
    assert next_value(device, "oven") == 180

    plc.arrangeNamespaces({"urn:press": 8, "urn:oven": 181})
    assert next_value(device, "oven") == 181
    assert device.command("oven", 182)["result"] == "ok"
    assert plc.namespaceValues() == {"urn:press": 8, "urn:oven": 182}
    assert next_value(device, "oven") == 182
    configure(oven=first, press=first)    # a new tag means the index as it is now
    assert next_value(device, "press") == 8

    plc.arrangeNamespaces({"urn:saw": 30, "urn:mill": 40})
    for tag in ("oven", "press"):
        device.until(tag, quality="bad", reason="namespace_gone")
    assert device.command("oven", 183)["result"] == "failed"
    assert plc.namespaceValues() == {"urn:saw": 30, "urn:mill": 40}
    configure(oven=first, press=first + 1)
    assert next_value(device, "press") == 40
    assert "server_certfile" in ctl.refused(station, "devices", "trust", device.name, "0" * 64)
    ctl.ok(station, "devices", "trust", device.name)
    assert next_value(device, "oven") == 30


@pytest.mark.parametrize("is_clustered", [False, True])
def test_the_namespace_of_a_tag_outlasts_a_crash(plc, is_clustered):
    first = plc.arrangeNamespaces({"urn:oven": 180, "urn:press": 7})
    conf = "log.console.level = info\n" + USERS + plc.device("d", "d", {"oven": (f"ns={first};i=6001", "writable = true")},
                                                             f"{FAST}, {PATIENT}, heartbeat = 200ms, writers = [scada]")
    with Cluster(3, conf, timeout_scale=1) if is_clustered else Broker(conf) as started:
        nodes = list(started) if is_clustered else [started]
        with login(nodes[0], "before", "d/#") as client:
            watcher = Watcher(client)
            watcher.until("d/oven", value=180)
            client.publish("d/cmd", command("1", "oven", 181), 1)    # its id is stored behind the namespace
            watcher.until("d/cmd_resp", result="ok")
        owner = next(node for node in nodes if "device_online" in node.log_text())
        owner.kill9()
        plc.arrangeNamespaces({"urn:press": 8, "urn:oven": 182})
        with login(nodes[nodes.index(owner) - 1] if is_clustered else owner.start(), "after", "d/oven") as client:
            watcher = Watcher(client)
            while (value := watcher.until("d/oven", quality="good")["value"]) in (180, 181):
                pass
            assert value == 182
