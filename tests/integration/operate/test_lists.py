"""Lists of the REST API: page by page and by cursor, each row once, wherever it lies."""
import pytest

from support.waiting import eventually
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.mqtt.mqtt_raw import SUBACK, Client, subscribe
from support.mqtt.durable_steps import come

HERE, AWAY, PAGE = 45, 33, 7
FILTERS = 3    # of each client


@pytest.fixture(scope="module")
def node():
    """Clients on two workers, and sessions on disk."""
    with Broker("node.workers = 2") as b:
        here = []
        for i in range(HERE + AWAY):
            c = Client(b.port())
            assert c.connect(f"c{i:03}", clean=False, username="even" if i % 2 == 0 else "odd",
                             properties=[("session_expiry_interval", 3600 if i >= HERE else 0)]).code == 0
            c.subscribe(f"own/{i}", qos=1)
            c.subscribe("all/#")
            c.subscribe(f"$share/g/work/{i % 5}" if i < HERE else f"work/{i % 5}")    # members of groups stay in memory
            if i < HERE:
                here.append(c)
            else:
                c.disconnect()
        b.barrier()    # a session that is moving from memory to disk may be on two pages
        yield b
        for c in here:
            c.close()


@pytest.fixture(scope="module")
def api(node):
    return Api(node).login()


def by_number(api, path, **query):
    rows, page = [], 1
    while True:
        answer = api.get(path, limit=PAGE, page=page, **query).json
        rows += answer["data"]
        assert answer["meta"]["page"] == page and len(answer["data"]) <= PAGE
        if not answer["meta"]["hasnext"]:
            assert answer["meta"]["count"] == len(rows)
            return rows
        page += 1


def by_cursor(api, path, **query):
    rows, cursor = [], {}
    while True:
        answer = api.get(path, limit=PAGE, **cursor, **query).json
        rows += answer["data"]
        assert answer["meta"]["count"] == len(answer["data"])
        if not answer["meta"]["hasnext"]:
            assert "cursor" not in answer["meta"]
            return rows
        cursor = {"cursor": answer["meta"]["cursor"]}


@pytest.mark.parametrize("walk, path", [(by_number, "/clients"), (by_cursor, "/clients_v2")])
def test_each_session_is_on_one_page(api, walk, path):
    assert sorted(r["clientid"] for r in walk(api, path)) == [f"c{i:03}" for i in range(HERE + AWAY)]
    odd = walk(api, path, username="odd")
    assert {r["clientid"] for r in odd} == {f"c{i:03}" for i in range(1, HERE + AWAY, 2)} and len(odd) == (HERE + AWAY) // 2
    assert len(walk(api, path, conn_state="disconnected")) == AWAY and walk(api, path, conn_state="idle") == []
    assert len(walk(api, path, like_clientid="c00")) == 10
    named = walk(api, path, clientid=["c001", "c001", "c070", "nobody"])
    assert sorted(r["clientid"] for r in named) == ["c001", "c070"]


def test_a_page_in_the_middle_is_found_at_once(api):
    pages = [api.get("/clients", limit=PAGE, page=p).json["data"] for p in (9, 3, 11, 1)]    # the disk, memory, both again
    ids = [r["clientid"] for page in pages for r in page]
    assert len(set(ids)) == len(ids) == 4 * PAGE
    assert api.get("/clients", limit=PAGE, page=500).json == {
        "data": [], "meta": {"page": 500, "limit": PAGE, "count": HERE + AWAY, "hasnext": False}}


def test_a_cursor_that_was_not_given_out_is_refused(api):
    for cursor in ("x", "12", "00010", "000g"):
        assert api.get("/clients_v2", cursor=cursor).code == "INVALID_PARAMETER"
    for cursor in ("ffff", "0000ffffffff", "0002" + "ff" * 40):    # from another time, perhaps
        assert api.get("/clients_v2", cursor=cursor).status == 200


def test_each_subscription_is_on_one_page(api):
    rows = by_number(api, "/subscriptions")
    assert len(rows) == (HERE + AWAY) * FILTERS == len({(r["clientid"], r["topic"]) for r in rows})
    assert {r["durable"] for r in rows} == {True, False}
    assert len(by_number(api, "/subscriptions", share_group="g")) == HERE
    assert len(by_number(api, "/subscriptions", qos=1)) == HERE + AWAY
    assert len(by_number(api, "/subscriptions", durable="true")) == AWAY * FILTERS
    assert len(by_number(api, "/subscriptions", match_topic="own/50")) == 1
    for client in ("c002", "c060"):
        assert len(by_number(api, "/subscriptions", clientid=client)) == FILTERS
        assert len(api.get(f"/clients/{client}/subscriptions").json) == FILTERS


@pytest.mark.parametrize("query, clients", [
    ({"topic": "all/#"}, range(HERE + AWAY)), ({"topic": "own/60"}, [60]), ({"topic": "own/+"}, []),
    ({"topic": "work/2"}, range(2, HERE + AWAY, 5)), ({"topic": "own/60", "qos": 0}, []),
    ({"match_topic": "own/+"}, range(HERE + AWAY)), ({"match_topic": "all/x"}, range(HERE + AWAY)), ({"covers": "own/70"}, [70])])
def test_a_search_by_topic_has_each_match_on_one_page(api, query, clients):
    assert sorted(row["clientid"] for row in by_number(api, "/subscriptions", **query)) == [f"c{i:03}" for i in clients]


def test_a_search_by_topic_reads_all_filters_of_a_large_shard():
    with Broker("durable.shards = 1") as b:
        for client in range(45):
            with come(b, f"c{44 - client}") as c:
                c.send_bytes(subscribe(1, [(f"f/{n}", 1) for n in range(client, client + 100)], 5))
                assert set(c.wait_for(SUBACK).codes) == {1}
                c.disconnect()
        b.restart()
        api = Api(b).login()
        for n, count in (0, 1), (60, 45), (143, 1), (144, 0):
            assert api.get("/subscriptions", topic=f"f/{n}").json["meta"]["count"] == count
        assert api.get("/subscriptions", match_topic="f/+", limit=1).json["meta"]["count"] == 4500


def test_each_topic_and_each_retained_message_is_on_one_page(node, api):
    node.advance_clock(1)    # the first tick retains three $SYS messages, which must not arrive between two pages
    topics = [r["topic"] for r in by_number(api, "/topics")]
    assert {f"own/{i}" for i in range(HERE)} <= set(topics) and len(topics) == len(set(topics))
    for i in range(40):
        assert api.post("/publish", {"topic": f"kept/{i % 4}/{i}", "payload": "x", "retain": True}).status in (200, 202)
    assert eventually(lambda: len(by_number(api, "/mqtt/retainer/messages", topic="kept/#")) == 40)
    everything = [r["topic"] for r in by_number(api, "/mqtt/retainer/messages")]
    assert len(everything) == len(set(everything)) == 40 + 3
    assert len(by_number(api, "/mqtt/retainer/messages", topic="kept/1/+")) == 10


def test_traffic_of_a_client_is_counted(node, api):
    with Client(node.port()) as c:
        assert c.connect("busy").code == 0
        assert api.get("/clients/busy").json["recv_pkt"] == 1
        c.subscribe("busy/#", qos=2)
        for qos in (0, 1, 1, 2):
            c.publish("busy/t", b"12345", qos=qos)
            assert c.message().payload == b"12345"

        def counted():
            row = api.get("/clients/busy").json
            received = [row[f"recv_msg.qos{q}"] for q in range(3)], [row[f"send_msg.qos{q}"] for q in range(3)]
            return received == ([1, 2, 1], [1, 2, 1]) and row["recv_msg"] == row["send_msg"] == 4 and row
        row = eventually(counted)
        # 2 + 2 + 6 + 1 (no properties) + 5 bytes each, and 2 for the packet identifier of three
        # and 4 bytes each for two PUBACK, a PUBREC, a PUBCOMP and a PUBREL; CONNACK and SUBACK count as packets
        assert row["send_oct"] == 4 * 16 + 3 * 2 + 5 * 4 and row["send_pkt"] == row["send_cnt"] == 4 + 5 + 2
        assert row["recv_pkt"] > 6
        assert row["send_msg.dropped"] == 0


def test_figures_cost_the_same_however_many_clients_there_are(api):
    """Nothing that is scraped looks at a session; a search looks at all."""
    def visited():
        return api.get("/metrics", aggregate="true").json["sessions.visited"]

    before = visited()
    for path in ("/prometheus/stats", "/prometheus/auth", "/prometheus/topic_metrics", "/prometheus/data_integration", "/stats",
                 "/monitor_current", "/monitor", "/nodes", "/listeners", "/alarms"):
        assert api.get(path).status == 200
    assert visited() == before
    api.get("/clients", limit=PAGE)
    assert visited() <= before + 2 * PAGE    # what it shows
    api.get("/clients", like_clientid="nobody")
    assert visited() >= before + HERE
