"""The dashboard: its files, and a walk through it in Chromium."""
import gzip
import json
import os
import re
import shutil
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.waiting import eventually
from support.nodes.api import Api
from support.nodes.broker import Broker, binary
from support.mqtt.mqtt_raw import Client

ROOT = Path(__file__).resolve().parents[3]
FILES = ROOT / "broker/admin/dashboard"
SCREENSHOTS = os.environ.get("MAINSPRING_SCREENSHOTS", "")    # a folder; without it, none are taken


def test_every_file_is_served_and_compressed_on_request():
    files = {str(f.relative_to(FILES)): f.read_bytes() for f in FILES.rglob("*") if f.is_file() and f.suffix != ".md"}
    with Broker() as b:
        api = Api(b, base="")
        for name, content in files.items():
            answer = api.request("GET", f"/{name}")
            assert (answer.status, answer.bytes) == (200, content), name
            packed = api.request("GET", f"/{name}", headers={"Accept-Encoding": "br, GZip;q=0.5"})
            assert (packed.headers["Content-Encoding"], packed.headers["Vary"], gzip.decompress(packed.bytes)) == ("gzip", "Accept-Encoding", content)
        assert api.request("GET", "/", headers={"Accept-Encoding": "gzip;q=0, x-gzipped"}).bytes == files["index.html"]
        assert b"Chart.js Contributors" in api.request("GET", "/lib/LICENSE.chart.txt").bytes
        assert b"Kazuhiko Arase" in api.request("GET", "/lib/LICENSE.qrcode.txt").bytes
        assert api.request("GET", "/").bytes == files["index.html"]
        assert "default-src 'self'" in api.request("GET", "/").headers["Content-Security-Policy"]
        assert api.request("GET", "/no-such.js").status == 404
        assert b"CodeMirror" in api.request("GET", "/lib/codemirror.js").bytes and b"Haverbeke" in api.request("GET", "/lib/LICENSE.txt").bytes
    linked = re.findall(r'from "\./(\S+)"', files["app.js"].decode())
    on_demand = [f"pages/{name}.js" for name in re.findall(r'file: "(\S+)"', files["menu.js"].decode())]
    assert on_demand and set(linked + on_demand) <= set(files)


@contextmanager
def crowd(b, size):
    """Clients press-1, press-2 and so on, which stay connected."""
    folder = os.environ.get("MAINSPRING_BUILD") or binary().parent
    process = subprocess.Popen([Path(folder) / "mainspring-bench", "conn", "-c", str(size), "-R", "5000", "-k", "600", "--duration",
                                "600", "--prefix", "press-", "-p", str(b.port()), "--quiet"],
                               stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        yield
    finally:
        process.kill()
        process.wait()


@pytest.mark.skipif(not shutil.which("chromium"), reason="no Chromium")
@pytest.mark.bulk
def test_a_walk_through_the_dashboard():
    with Broker("""sysmon.os.sysmem_high_watermark = 0.01%
                   log.audit.enable = true
                   mqtt.max_clientid_len = 200
                   dashboard.sample_interval = 1s
                   authentication = [{ mechanism = password_based, backend = built_in_database }]
                   listeners.tcp.default.enable_authn = false
                   listeners.ws.default.enable_authn = false
                   authorization.sources = [{ type = built_in_database }]
                   connectors.http.cloud { url = "http://127.0.0.1:9" }
                   actions.http.to_cloud { connector = cloud, parameters { method = post, path = "/events" } }
                   rule_engine.rules.all { sql = "SELECT * FROM \\"plant/#\\"", actions = ["http:to_cloud"] }""",
                listeners=("tcp", "ws")) as b:
        api = Api(b).login()
        with crowd(b, 9999), Client(b.port()) as c:
            assert c.connect("oven-0123").code == 0
            assert eventually(lambda: api.get("/stats", aggregate="true").json["live_connections.count"] == 10000, 100)
            done = subprocess.run(["node", ROOT / "tests/support/js/dashboard.js", f"http://127.0.0.1:{b.api_port()}/",
                                   SCREENSHOTS, "oven-0123", f"ws://127.0.0.1:{b.port('ws:default')}/mqtt"],
                                  capture_output=True, text=True, timeout=500, stdin=subprocess.DEVNULL)
            if done.returncode == 0:
                c.expect_close()
        assert done.returncode == 0, done.stderr
        seen = json.loads(done.stdout)
        assert seen["errors"] == [] and not seen["wide"]
        assert 0 < seen["firstViewBytes"] < 250_000
        note, offers = seen["lockedSources"]
        assert re.match(rf"Read-only: {re.escape(str(b.conf_file))}:\d+ sets authorization.sources. Edit the file", note) and offers == 0
        assert seen["lockedForm"] == [True, 0] and seen["lockedField"][0] and "sets mqtt.max_clientid_len" in seen["lockedField"][1]
        assert re.fullmatch(r"Read-only: set in mainspring.conf:\d+\.", seen["lockedField"][2])
        assert seen["refused"] == "The user name or the password is wrong."
        assert re.match(r"[\d.]+% system memory usage", seen["alarm"]) and seen["downloaded"] == "walk.zip"
        assert seen["explained"].startswith("denied") and "secret/#" in seen["explained"]
        assert "nowhere" in seen["listener"] and "BAD_" not in seen["listener"], seen["listener"]
        assert "mqtt.max_inflight" in seen["wrongSetting"] and api.get("/configs/mqtt").json["max_inflight"] == 64
        assert [api.get("/configs/mqtt").json[key] for key in ("max_topic_levels", "max_topic_alias")] == [77, 78]
        assert len(seen["timeLabels"]) >= 2 and all(re.fullmatch(r"\d\d.\d\d", label) for label in seen["timeLabels"])
        assert api.post("/listeners", {"type": "tcp", "name": "guarded", "bind": "127.0.0.1:0"}).status == 200
        with Client(b.port("tcp:guarded")) as c:
            assert c.connect("plc", username="plc", password="Other-456").code == 0
        assert seen["received"] == "from the page: <b>ä</b>" and '"node_status": "running"' in seen["tried"]
