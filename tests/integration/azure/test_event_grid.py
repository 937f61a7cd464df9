"""azure_event_grid against the simulator: X.509 and Entra logins, token renewal, the service's limits, and faults."""
import pytest

from support.azure import egress, iot
from support.azure.cloud import secret_of
from support.azure.iot import assert_hidden, await_failure, first_arrivals, numbered, payloads
from support.azure.keep_alive import assert_kept_alive
from support.mqtt.mqtt_raw import Client
from support.nodes.broker import SECURE
from support.nodes.cluster import Cluster
from support.nodes.data_path import DataPath, action, rule
from support.servers.squid import HIDDEN_HOST, Squid
from support.servers.targets import HttpServer
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("key_vault")    # the shortest group

FAULTS = {"cut_before": {"skip": 4, "times": 1}, "cut_after": {"skip": 4, "times": 1}}


def server(grid):
    return f'server = "localhost:{grid.port}", {iot.trusted()}'


def by_certificate(cloud, grid, name):
    return f"{server(grid)}, username = {name}, ssl {{ {iot.client_certificate(cloud, name)} }}"


def grid_action(name, connector, parameters=""):
    return action("azure_event_grid", name, connector, f'payload = "${{payload}}"\n{parameters}',
                  "max_reconnect_interval = 500ms, request_timeout = 1d")


def relay(name, topic_filter):
    return (f'sources.azure_event_grid.{name} {{ connector = {name}, parameters {{ topic = "{topic_filter}", qos = 2 }} }}\n'
            f'rule_engine.rules.from_{name} {{ sql = "SELECT * FROM \\"$bridges/azure_event_grid:{name}\\"", actions = [{{ function = relay }}] }}\n')


def drained(b, name):
    return b.drained(f"azure_event_grid:{name}")


@pytest.fixture(scope="module")
def grid(cloud):
    with cloud.inside():
        return iot.event_grid(cloud)


@pytest.fixture(scope="module")
def proxies(cloud):
    with cloud.inside(), egress.EgressProxy("http") as http, egress.EgressProxy("socks5") as socks:
        yield {"http": http, "socks5": socks}


@pytest.fixture(scope="module")
def plant(cloud, grid, proxies):
    def by_token(name, more=""):
        return grid_action(name, f'{server(grid)}, {cloud.identity(f"grid-{name}")}\n{more}')

    grid.limitSessions("single", 1)
    grid.inject("grid-busy", {"kind": "busy"})
    with cloud.inside():
        conf = "".join([
            *(grid_action(version, f"{by_certificate(cloud, grid, version)}, proto_ver = {version}", "qos = 2") for version in ("v4", "v5")),
            grid_action("retained", by_certificate(cloud, grid, "retained"), "retain = true"),
            grid_action("single", f'{by_certificate(cloud, grid, "single")}, static_clientids = [{{ ids = [gateway] }}]'),
            relay("single", "commands/#"),
            grid_action("stranger", f'{by_certificate(cloud, grid, "stranger")}, username = another'),
            grid_action("wrong", f'{server(grid)}, {cloud.identity("grid-wrong", extra="client_secret = not-the-secret")}'),
            *(by_token(name) for name in (*FAULTS, "quota", "busy", "revoked", "rate", "deep")),
            *(by_token(kind, f'proxy = "{proxy.url}"') for kind, proxy in proxies.items()),
        ])
        with DataPath(conf) as b:
            yield b


@pytest.mark.parametrize("version", ["v4", "v5"])
def test_qos_2_is_lowered_and_what_exceeds_a_limit_becomes_a_dead_letter(plant, grid, version):
    plant.publish("plc", (f"{version}/{'x' * 256}", "1"), (f"{version}/a", "x" * 512 * 1024), (f"{version}/a", "2"))
    reasons = [letter["reason"] for letter in drained(plant, version)]
    assert len(reasons) == 2 and "256" in reasons[0] and "524288" in reasons[1]
    message, = grid.messages(f"{version}/a")
    assert (payloads([message]), message["qos"]) == ([b"2"], 1)
    assert [login["version"] for login in grid.logins(version)] == [int(version[1])]


def test_retain_is_cleared_where_the_namespace_has_none_and_user_properties_pass(plant, grid):
    with Client(plant.port()) as c:
        c.connect("plc")
        c.publish("retained/a", "1", qos=1, properties=[("user_property", ("unit", "C"))])
    assert drained(plant, "retained") == [] and [m["userProperties"] for m in grid.messages("retained/a")] == [{"unit": "C"}]


def test_an_action_and_a_source_share_the_one_session_that_a_certificate_may_have(plant, grid):
    plant.await_connected("azure_event_grid:single", "sources")
    plant.await_connected("azure_event_grid:single", "connectors")
    with Client(plant.port(), timeout=60) as c:
        c.connect("valve")
        c.subscribe("commands/#", qos=1)
        grid.publish("commands/valve", "open")
        assert c.message().payload == b"open"
    plant.publish("plc", ("single/a", "1"))
    assert drained(plant, "single") == [] and payloads(grid.messages("single/a")) == [b"1"] and len(grid.logins("single")) == 1


def orders_to(target, cloud, grid, name):
    """A source whose certificate may have one session."""
    grid.expireSessions(name)
    grid.limitSessions(name, 1)
    return (f"{SECURE}\nconnectors.azure_event_grid.grid {{ {by_certificate(cloud, grid, name)} }}\n"
            f"sources.azure_event_grid.orders {{ connector = grid, parameters.topic = {name}, resource_opts.max_reconnect_interval = 500ms }}\n"
            f'connectors.http.mes.url = "{target.url}"\nactions.http.mes {{ connector = mes, parameters.body = "${{payload}}" }}\n' +
            rule("orders", 'SELECT payload FROM "$bridges/azure_event_grid:orders", "$bridges/azure_event_grid:renamed"', "http:mes"))


def await_subscription(grid, name, other_than=None):
    return eventually(lambda: [one["id"] for one in grid.sessionsOf(name) if one["isConnected"] and one["filters"] and one["id"] != other_than])


def test_a_source_keeps_its_session_over_a_restart_and_is_not_locked_out_by_a_new_name(cloud, grid):
    with HttpServer() as target, DataPath(orders_to(target, cloud, grid, "kept")) as b:
        first, = await_subscription(grid, "kept")
        assert b.api.get("/connectors/azure_event_grid:grid").json["clean_start"] is False
        b.stop()
        grid.publish("kept", "1")
        b.write_conf(b.conf_file.read_text() + 'node.name = "spare@127.0.0.1"\n')
        b.start()
        eventually(lambda: target.taken() == [b"1"])
        b.change("sources.azure_event_grid.orders", "sources.azure_event_grid.renamed")
        await_subscription(grid, "kept", first)
        grid.publish("kept", "2")
        eventually(lambda: target.taken() == [b"1", b"2"])
        b.change("sources.azure_event_grid.renamed {", "sources.azure_event_grid.orders { connector = grid, parameters.topic = kept }\n"
                 "sources.azure_event_grid.renamed { enable = false,")
        await_failure(b, "azure_event_grid:orders", "another session of this authentication name", "sources")


def test_one_node_of_a_cluster_has_the_session_and_another_takes_it_over(cloud, grid):
    with HttpServer() as target, Cluster(3, orders_to(target, cloud, grid, "moving"), timeout_scale=1) as nodes:
        session = await_subscription(grid, "moving")
        for number, node in enumerate(nodes):
            node.stop()
            grid.publish("moving", str(number))
            eventually(lambda number=number: b"%d" % number in target.taken())
            node.start()
        assert await_subscription(grid, "moving") == session and not any(login.get("refusal") for login in grid.logins("moving"))


@pytest.mark.parametrize("fault", FAULTS)
def test_a_connection_that_is_cut_around_the_commit_loses_nothing(plant, grid, fault):
    grid.inject(f"grid-{fault}", {"kind": fault, **FAULTS[fault]})
    plant.publish("plc", *numbered(f"{fault}/a", range(10)))
    assert drained(plant, fault) == [] and first_arrivals(grid.messages(f"{fault}/a")) == list(range(10))
    assert len(grid.logins(f"grid-{fault}")) == 2


@pytest.mark.parametrize("fault, cause", [("quota", "quota_exceeded"), ("busy", "server_busy")])
def test_throttling_is_named_and_waited_for(plant, grid, fault, cause):
    grid.inject(f"grid-{fault}", {"kind": fault})
    plant.publish("plc", *numbered(f"{fault}/a", range(3)))
    await_failure(plant, f"azure_event_grid:{fault}", cause)
    grid.heal(f"grid-{fault}")
    assert drained(plant, fault) == [] and sorted(first_arrivals(grid.messages(f"{fault}/a"))) == [0, 1, 2]


def test_a_backlog_above_the_rate_of_a_session_makes_no_dead_letter(plant, grid):
    grid.limitRate("grid-rate", 10)
    plant.publish("plc", *numbered("rate/a", range(15)))
    assert drained(plant, "rate") == [] and first_arrivals(grid.messages("rate/a")) == list(range(15))


def test_a_topic_of_too_many_levels_becomes_a_dead_letter(plant, grid):
    plant.publish("odd", ("deep/2/3/4/5/6/7/8/9", "0"))
    plant.publish("plc", *numbered("deep/2/3/4/5/6/7/8", range(30)))
    assert [letter["record"]["clientid"] for letter in drained(plant, "deep")] == ["odd"]
    assert first_arrivals(grid.messages("deep/2/3/4/5/6/7/8")) == list(range(30))


def test_a_token_that_expires_early_is_replaced(cloud, plant, grid):
    plant.await_connected("azure_event_grid:revoked")
    cloud.entra.expireTokens("grid-revoked")
    plant.publish("plc", *numbered("revoked/a", range(3)))
    assert drained(plant, "revoked") == [] and first_arrivals(grid.messages("revoked/a")) == [0, 1, 2]
    assert_hidden(plant, secret_of("grid-revoked"), *(one["token"] for one in cloud.entra.granted("grid-revoked")))


def test_a_certificate_of_another_client_is_named_and_its_records_wait(plant):
    plant.publish("plc", *numbered("stranger/a", range(3)))
    await_failure(plant, "azure_event_grid:stranger", "not_authorized")
    assert plant.metric("azure_event_grid:stranger", "queuing") == 3


def test_a_wrong_secret_is_named_and_loses_nothing(cloud, plant, grid):
    plant.publish("plc", *numbered("wrong/a", range(3)))
    await_failure(plant, "azure_event_grid:wrong", "AADSTS7000215")
    assert_hidden(plant, "not-the-secret")
    cloud.entra.setApp("grid-wrong", {"secret": "not-the-secret"})
    assert drained(plant, "wrong") == [] and first_arrivals(grid.messages("wrong/a")) == [0, 1, 2]


def test_idle_connections_are_probed_within_the_load_balancers_limit(plant, grid):
    assert_kept_alive(plant, grid.port)


@pytest.mark.parametrize("kind", egress.KINDS)
def test_entra_and_the_namespace_are_reached_through_a_proxy_that_goes_down(cloud, plant, grid, proxies, kind):
    plant.await_connected(f"azure_event_grid:{kind}")
    eventually(lambda: proxies[kind].tunnels(cloud.entra.port) and proxies[kind].tunnels(grid.port))
    proxies[kind].stop()
    plant.publish("plc", *numbered(f"{kind}/a", range(3)))
    await_failure(plant, f"azure_event_grid:{kind}", "proxy")
    proxies[kind].start()
    assert drained(plant, kind) == [] and first_arrivals(grid.messages(f"{kind}/a")) == [0, 1, 2]


@pytest.mark.parametrize("settings, message", [
    ({}, "there is no credential"), ({"password": "p", "keepalive": "1h"}, "1160s"), ({"password": "p", "proto_ver": "v3"}, "expected v5"),
    ({"password": "p", "server": "mqtt://localhost:1"}, "HOST[:PORT]"),
    ({"entra": {"method": "client_secret", "authority_host": "https://localhost:1"}, "ssl": {"verify": "verify_none"}}, "verified server")])
def test_wrong_settings_are_refused_with_their_cause(plant, settings, message):
    answer = plant.api.post("/connectors", {"type": "azure_event_grid", "name": "bad", "server": "localhost:1", **settings})
    assert answer.status == 400 and message in answer.text, answer.text


def test_a_token_is_renewed_in_place_and_a_rotated_credential_and_kill_9_lose_nothing(cloud, grid):
    client = "grid-renewed"
    identity = cloud.identity(client, "workload_identity", lifetime=600)
    with DataPath(grid_action("renewed", f"{server(grid)}, {identity}")) as b:
        b.publish("plc", ("renewed/a", "0"))
        assert drained(b, "renewed") == []
        cloud.token_file(client).write_text("the next assertion")
        cloud.entra.setApp(client, {"assertion": "the next assertion", "lifetime": 600})
        cloud.entra.expireTokens(client)
        b.advance_clock(601)
        b.publish("plc", ("renewed/a", "1"))
        assert drained(b, "renewed") == [] and grid.logins(client) == [{"version": 5, "reauthentications": 1}]
        grid.inject(client, {"kind": "quota"})
        b.publish("plc", *numbered("renewed/a", range(2, 5)))
        await_failure(b, "azure_event_grid:renewed", "quota_exceeded")
        b.kill9()
        grid.heal(client)
        assert drained(b.start(), "renewed") == [] and first_arrivals(grid.messages("renewed/a")) == list(range(5))


def test_a_wss_server_is_reached_through_the_proxy_of_the_node(cloud, grid):
    connector = by_certificate(cloud, grid, "ws").replace('"localhost', f'"wss://{HIDDEN_HOST}')
    with Squid({HIDDEN_HOST: "127.0.0.1"}, [grid.port]) as squid, DataPath(f'node.proxy = "{squid.url}"\n' + grid_action("ws", connector)) as b:
        b.publish("plc", ("ws/a", "21.5"))
        assert drained(b, "ws") == [] and payloads(grid.messages("ws/a")) == [b"21.5"] and grid.upgradesAt(grid.port) > 0
