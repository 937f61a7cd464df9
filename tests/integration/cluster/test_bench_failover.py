"""mainspring-bench --failover: the clients of a killed node move to the other nodes."""
from concurrent.futures import ThreadPoolExecutor

from support.nodes.api import Api
from support.nodes.bench_tool import run
from support.nodes.broker import SECURE, Broker
from support.nodes.cluster import Cluster, Node
from support.waiting import eventually

CONF = SECURE + "listeners.tcp.default.enable_authn = false\nauthorization { no_match = allow, sources = [] }\n"
LOAD = ("scenario", "p2p", "--pubs", 6, "--subs", 6, "-q", 1, "-V", 5, "-C", "false", "-x", 600, "-R", 1000, "-I", 100, "--failover",
        "--processes", 3)


def ports(nodes):
    return "-p", ",".join(str(node.port()) for node in nodes)


def run_and_kill_last(tmp_path, nodes, *more, status=0):
    api = Api(nodes[-1]).login()
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(run, tmp_path, *LOAD, *ports(nodes), *more, status=status)
        eventually(lambda: any(node["packets.publish.received"] for node in api.get("/metrics").json))
        nodes[-1].kill9()
        return running.result()


def test_the_clients_of_a_killed_node_resume_their_sessions_and_lose_nothing(tmp_path):
    """The first node has no room for more clients, so two of the four need a second attempt."""
    def make(number, conf):
        return Node(conf + ("listeners.tcp.default.max_connections = 4" if number == 0 else ""))

    with Cluster(3, CONF, make=make, timeout_scale=1) as nodes:
        result = run_and_kill_last(tmp_path, nodes, "--drain", 150)
    counters = result["counters"]
    assert counters["dropped"] == counters["reconnected"] == 4 and counters["retried"] >= 2
    assert counters["subscribed"] == counters["probes"] == 6
    assert counters["acked"] == counters["sent"] == counters["received"] - counters["duplicates"]


def test_brokers_that_share_no_sessions_fail_the_run(tmp_path):
    with Broker(CONF) as first, Broker(CONF) as second:
        result = run_and_kill_last(tmp_path, [first, second], "--drain", 0.1, status=1)
    assert result["why"] == "sessions were lost" and result["counters"]["sessions_lost"] == 6


def test_a_run_without_a_failure_fails(tmp_path):
    with Broker(CONF) as broker:
        result = run(tmp_path, *LOAD, *ports([broker, broker]), "--duration", 0.1, status=1)
    assert result["why"] == "the last node did not stop during the run"
