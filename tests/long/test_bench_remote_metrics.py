"""mainspring-bench reads a broker's CPU and memory from its Prometheus page, once a second."""
from support.nodes.api import Api
from support.nodes.bench_tool import run
from support.nodes.broker import Broker


def test_cpu_and_memory_come_from_the_prometheus_page(tmp_path):
    with Broker("prometheus.enable_basic_auth = true") as b:
        key = Api(b).login().post("/api_key", {"name": "load", "role": "viewer"}).json
        (tmp_path / "key").write_text(f"{key['api_key']}:{key['api_secret']}\r\n")
        result = run(tmp_path, "conn", "-c", 1, "-p", b.port(), "--duration", 5, "--broker-metrics-key", tmp_path / "key",
                     "--broker-metrics", f"http://127.0.0.1:{b.api_port()}/api/v5/prometheus/stats")
    assert result["failures"] == [] and result["timeline"][-1]["broker_mb"] > 1 and result["timeline"][-1]["broker_cpu_percent"] > 0
