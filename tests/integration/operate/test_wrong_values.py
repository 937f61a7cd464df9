"""A wrong value is an error in `check` and over REST. At a start it raises an alarm, and a guard fails closed."""
import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ok, run

NOT_AUTHORIZED = 0x87
HTTP = 'connectors.http.c.url = "http://127.0.0.1:9"\n'
KAFKA = 'connectors.kafka_producer.c.bootstrap_hosts = "127.0.0.1:9"\n'
MQTT = 'connectors.mqtt.c.server = "127.0.0.1:9"\n'
VALIDATION = "schema_validation.validations = [{ name = v, topics = t, failure_action = drop, checks = [{ type = json, schema = gone }] }]\n"
LDAP = 'authentication = [{ backend = ldap, server = "127.0.0.1:9", base_dn = "dc=x", filter = "%s" }]'


def acl(rules):
    return f'authorization.sources = [{{ type = file, rules = """{rules}""" }}]\n'


def republish(args):
    return f'rule_engine.rules.r {{ sql = """SELECT * FROM "t" """, actions = [{{ function = republish, args {{ {args} }} }}] }}\n'


def check(folder, conf):
    (folder / "main.conf").write_text("profile = legacy\n" + conf + "\n")
    return run("check", "-c", "main.conf", cwd=folder)


def alarms(api):
    return {alarm["name"]: alarm["message"] for alarm in api.get("/alarms").json["data"]}


def may_publish(b, topic, client_id="c", **how):
    with Client(b.port(), 5) as c:
        assert c.connect(client_id).code == 0
        return c.publish(topic, b"", 1, **how).code != NOT_AUTHORIZED


DEVICE = 'devices.d { driver = modbus, tcp = "127.0.0.1:9", topic = p, tags.t.address = 5, %s }'
ERRORS = [
    (acl('{deny, all, publish, ["a/${clientId}/#"]}.'), "${clientId} is not a known placeholder; the names are clientid,"),
    (acl('{deny, all, publish, ["a/${peerhost}"]}.'), "${peerhost} is not a known placeholder"),
    (acl('{deny, all, publish, ["a/${clientid/#"]}.'), "${clientid is not a known placeholder"),
    (acl('{allow, all, publish, ["a/#/b"]}.'), 'topic "a/#/b": not a topic filter'),
    (acl('{allow, all, {publish, [{retian, false}]}, ["#"]}.'), "{retian, false} is neither"),
    ('authorization.roles.r { match.username = u, rules = [{ permission = deny, action = all, topic = "${user}" }] }',
     'roles.r.rules: topic "${user}"'),
    ('authorization.roles.r { match.username = u, rules = [{ permission = deny, action = all, topic = t, qos = one }] }',
     'rules.1.qos: "one" is not one of 0, 1, 2'),
    ("""mqtt.client_attrs_init = [{ expression = "nth(1, tokens(clientId, '-'))", set_as_attr = a }]""", "clientId is not a known variable"),
    ('listeners.tcp.default.mountpoint = "t/${userName}/"', "mountpoint: ${userName} is not a known placeholder"),
    ('auto_subscribe.topics = [{ topic = "c/${client_id}" }]', "${client_id} is not a known placeholder"),
    ('rewrite = [{ source_topic = "a/#", re = a, dest_topic = "b/${peerhost}" }]', "the names are clientid, username"),
    ('authorization.sources = [{ type = postgresql, server = "127.0.0.1:9", query = "SELECT ${userName}" }]', "query: ${userName}"),
    ('authentication = [{ backend = http, url = "http://127.0.0.1:9/${topic}" }]', "url: ${topic}"),
    ('authorization.sources = [{ type = http, url = "http://127.0.0.1:9", body.topic = "${topc}" }]', "body: ${topc}"),
    ('authentication = [{ backend = http, url = "http://127.0.0.1:9", method = put }]', '"put" is not one of get, post'),
    (LDAP % "(&(objectClass=user)(uid=${username})", "is not an LDAP filter"),
    (LDAP % "(uid=a)(uid=b)", "is not an LDAP filter"),
    (KAFKA + "actions.kafka_producer.a { connector = c, parameters { topic = t, required_acks = all } }", "; write all_isr"),
    (HTTP + 'actions.http.a { connector = c, resource_opts.overflow = "drop-oldest" }', "; write drop_oldest"),
    (republish("topic = x, qos = 5"), 'actions.1.args.qos: "5" is not one of 0, 1, 2, or a placeholder'),
    (republish('topic = "x/#"'), '"x/#" is not a topic name'),
    (MQTT + "actions.mqtt.a { connector = c, parameters.qos = 3 }", 'parameters.qos: "3" is not one of'),
    (MQTT + "connectors.mqtt.c.will { topic = w, qos = 3 }", "will.qos: 3 is above 2"),
    (HTTP + "actions.http.a { connector = c, fallback_actions = [{ kind = republish, args.qos = 1 }] }", "args.topic: is required"),
    (HTTP + "actions.http.a { connector = c, fallback_actions = [{ kind = reference, type = http, name = b }] }", "there is no action http:b"),
    ("connectors.redis.r.parameters { redis_type = sentinel, servers = a }", "parameters.sentinel: is required"),
    ('connectors.azure_blob_storage.b { account_name = a, account_key = "YQ==", sas_token = "sig=1" }', "cannot be combined with account_key"),
    (VALIDATION, 'checks.1.schema: there is no schema "gone"'),
    ("message_transformation.transformations = [{ name = t, topics = t, payload_decoder { type = avro, schema = gone } }]", 'no schema "gone"'),
    ("ai.completion_profiles = [{ name = p, provider_name = gone }]", 'there is no provider "gone"'),
    ("streams.auto_create.regular.data_retention_period = soon", "streams.auto_create.regular: data_retention_period"),
    ('mq.auto_create.lastvalue.key_expression = "message.topci"', "unknown variable message.topci"),
    ('exhook.servers = [{ name = a, url = "https://127.0.0.1:9", ssl.certfile = gone.pem }]', "exhook.servers.1.ssl: certfile"),
    ('exhook.servers = [{ name = a, url = "http://127.0.0.1:9", ssl.enable = true }]', "ssl.enable: needs a URL that begins with https://"),
    ("file_transfer { enable = true, storage.local.segments.gc.minimum_segments_ttl = 900d }", "must not be above maximum_segments_ttl"),
    (DEVICE % 'topic = "p/${tag}"', "devices.d.topic: takes no placeholders"),
    (DEVICE % 'tags.t.topic = "p/${tag}"', "tags.t.topic: takes no placeholders"),
    ('federation.gateway.allow_commands = ["clients kik"]', 'no ctl command begins with "clients kik"'),
]


@pytest.mark.parametrize("conf, text", ERRORS, ids=[text for _, text in ERRORS])
def test_check_reports_a_wrong_value(tmp_path, conf, text):
    result = check(tmp_path, conf)
    assert any(line.startswith("error main.conf:") and text in line for line in result.stdout.splitlines()), result.stdout
    assert result.returncode == 1


def test_check_warns_of_a_writer_that_is_no_link(tmp_path):
    result = check(tmp_path, DEVICE % 'writers = ["link:cloud", "link:hq", "link:clowd"]' + """
federation.links.cloud { server = "127.0.0.1:9", up = [{ topic = t }], ssl { enable = true, certfile = c.pem, keyfile = c.key } }
connectors.mqtt.c.server = "127.0.0.1:9"
sources.mqtt.hq { connector = c, parameters.topic = t }""")
    assert result.stdout.count("names no federation link") == 1 and "link:clowd names no" in result.stdout, result.stdout


def test_a_start_raises_an_alarm_for_an_allowed_command_that_does_not_exist():
    with Broker('federation.gateway.allow_commands = [clients, "clients kick", "clients kick plc", client]') as b:
        assert alarms(Api(b).login())["invalid_setting/federation.gateway.allow_commands"].endswith('begins with "client"')


def test_check_accepts_every_right_form(tmp_path):
    result = check(tmp_path, acl('{deny, all, all, ["a/${.clientid}/${$}{x}/${client_attrs.a-b}/+", {eq, "${x}/#/"}]}.')
                   + LDAP % "(&(objectClass=a\\\\28b)(|(uid=${username})(!(n>=2))(cn:dn:=*)))" + "\n"
                   + republish('topic = "x/${payload.a}", qos = "${qos}", retain = true, direct_dispatch = "", mqtt_properties {}')
                   + 'listeners.tcp.default.mountpoint = "${client_attrs.tns}/${peerhost}/"')
    assert result.stdout.splitlines()[-1] == "0 errors, 0 warnings", result.stdout


def test_an_unknown_key_inside_a_free_form_value_is_a_warning(tmp_path):
    result = check(tmp_path, republish("topic = x, retian = true, mqtt_properties.ContentType = a") + MQTT + KAFKA + """
connectors.mqtt.c.will { topic = w, paylaod = x }
connectors.redis.r.parameters { server = "127.0.0.1:9", sentinel = master }
actions.kafka_producer.a { connector = c, parameters { topic = t, message.vlaue = x } }""")
    assert result.stdout.splitlines()[-1] == "0 errors, 5 warnings", result.stdout
    for text in ("args.retain", "ContentType: unknown key", "will.payload", "sentinel: has no effect here", "message.value"):
        assert text in result.stdout


def test_the_logins_of_a_schema_registry_are_known(tmp_path):
    result = check(tmp_path, """
schema_registry.external { a { type = confluent, url = "http://127.0.0.1:9", auth = none }
                           b { url = "http://127.0.0.1:9", auth { mechanism = basic, username = u, password = p } } }""")
    assert result.stdout.splitlines()[-1] == "0 errors, 0 warnings", result.stdout


def test_the_keys_that_emqx_writes_are_known(tmp_path):
    result = check(tmp_path, """
connectors {
  http.c { url = "http://127.0.0.1:9", pool_type = random, max_inactive = 10s
           oauth2 { enable = true, token_endpoint = "http://127.0.0.1:9/token", client_id = i, client_secret = s } }
  elasticsearch.c { server = "127.0.0.1:9", pool_type = random, enable_pipelining = 100, max_inactive = 10s }
  influxdb.c { server = "127.0.0.1:9", max_inactive = 10s
               parameters { influxdb_type = influxdb_api_v3, database = d, token = t, ping_with_auth = true } }
  disk_log.c { filepath = f, rotation { period = none, retention_period = infinity, timezone = UTC } }
  pgsql.c { server = "127.0.0.1:9", application_name = emqx, auto_reconnect = true }
  mysql.c.server = "127.0.0.1:9"
  mqtt.c { server = "127.0.0.1:9", tcp_opts.active_n = 10, static_clientids = [{ ids = [{ clientid = a, username = u }] }] }
  rabbitmq.c.servers = "127.0.0.1:9, 127.0.0.1:19"
  kafka_producer.c { bootstrap_hosts = "127.0.0.1:9", request_timeout = 30s, authentication = none
                     socket_opts { sndbuf = 1MB, recbuf = 1MB, nodelay = true, tcp_keepalive = none } }
  kafka_consumer.c.bootstrap_hosts = "127.0.0.1:9"
}
actions {
  http.a { connector = c, resource_opts.dispatch_strategy = per_clientid }
  mysql.a { connector = c, parameters.undefined_vars_as_null = false }
  rabbitmq.a { connector = c, parameters { exchange = e, routing_key = k, publish_confirmation_timeout = 30s } }
  kafka_producer.a { connector = c, parameters { topic = t, max_batch_age = infinity, max_retries = infinity, reconnect_delay = 2s
    buffer { mode = memory, per_partition_limit = 256MB, segment_bytes = 10MB, memory_overload_protection = true } } }
}
sources.kafka_consumer.s { connector = c, parameters { topic = t, max_rejoin_attempts = 5 } }""")
    assert result.stdout.splitlines()[-1] == "0 errors, 0 warnings", result.stdout


def test_http_to_the_grpc_port_of_a_collector_is_a_warning(tmp_path):
    result = check(tmp_path, 'opentelemetry { metrics.enable = true, exporter { endpoint = "http://127.0.0.1:4317", protocol = http_json } }')
    assert result.returncode == 0 and "exporter.endpoint: 4317 is the port of OTLP over gRPC" in result.stdout


def test_an_evident_meaning_is_taken_and_a_missing_schema_raises_an_alarm():
    with Broker(HTTP + VALIDATION + """
actions.http.a { connector = c, resource_opts { overflow = "drop-oldest", max_buffer_records = 1 } }
rule_engine.rules.r { sql = "SELECT * FROM \\"full\\"", actions = ["http:a"] }""") as b:
        with Client(b.port(), 5) as c:
            assert c.connect("c").code == 0
            assert [c.publish("full", b"", 1).code < 0x80 for _ in range(6)] == [True] * 6    # backpressure would refuse
        assert "invalid_setting/schema_validation.validations.1.checks.1.schema" in alarms(Api(b).login())


@pytest.mark.parametrize("url, is_valid", [("HTTPS://127.0.0.1:9/x", True), ("http://127.0.0.1:99999/x", False)])
def test_an_authenticator_and_a_connector_agree_on_a_url(tmp_path, url, is_valid):
    for conf in (f'authentication = [{{ backend = http, url = "{url}" }}]', f'connectors.http.c.url = "{url}"'):
        result = check(tmp_path, conf)
        assert (result.returncode == 0) == is_valid and ("is not a URL" in result.stdout) != is_valid, result.stdout


def test_a_carriage_return_ends_a_line_and_a_file_without_rules_is_a_warning(tmp_path):
    for encoding in ("utf-8", "utf-8-sig"):
        (tmp_path / "acl.conf").write_bytes('% für\r{allow, all, all, ["a"]}.\r\n{deny, all, all, ["${x}"]}.\r'.encode(encoding))
        assert "error ./acl.conf:3 " in check(tmp_path, "").stdout
    (tmp_path / "acl.conf").write_text("% nothing\n")
    result = check(tmp_path, "")
    assert result.returncode == 0 and "acl_file_has_no_rule" in result.stdout


def test_wrong_guards_fail_closed_with_an_alarm_until_they_are_corrected():
    with Broker(acl('{deny, all, publish, ["a/${clientId}/#", "b/x#"]}. {allow, all, publish, ["c/#/d"]}. '
                    '{deny, all, publish, ["c/#"]}. {allow, all}.') + """
listeners.tcp.tenants { bind = "127.0.0.1:0", mountpoint = "t/${userName}/" }
listeners.tcp.web { bind = "127.0.0.1:0", authentication = [{ backend = http, url = "http://127.0.0.1:9/${user}" }] }
authorization.roles.r { match.clientid = r, rules = [{ permission = allow, action = publish, topic = "#", retian = false }] }
""") as b:
        api = Api(b).login()
        assert [may_publish(b, topic) for topic in ("a/c/b", "b/x1", "c/1/d", "a", "z")] == [False, False, False, True, True]
        for listener in ("tcp:tenants", "tcp:web"):
            with Client(b.port(listener), 5) as c:
                assert c.connect("c", username="u").code >= 0x80
        raised = alarms(api)
        assert "${clientId}" in raised["invalid_setting/authorization.sources.1"]
        assert {"invalid_setting/listeners.tcp.tenants.mountpoint", "invalid_setting/listeners.tcp.web.authentication.1.url",
                "missing_guard/authorization.roles.r.rules.1.retian"} <= raised.keys()

        b.conf_file.write_text(b.conf_file.read_text().replace("${clientId}", "${clientid}").replace("${userName}", "${username}"))
        ok(b, "conf", "reload")
        b.barrier()
        assert (may_publish(b, "a/c/b"), may_publish(b, "a/other/b")) == (False, True)
        raised = alarms(api)
        assert "b/x#" in raised["invalid_setting/authorization.sources.1"]
        assert "invalid_setting/listeners.tcp.tenants.mountpoint" not in raised


def test_rest_refuses_a_new_wrong_value_and_is_not_blocked_by_a_stored_one():
    b = Broker()
    (b.data_dir / "configs").mkdir(parents=True)
    (b.data_dir / "configs/cluster.hocon").write_text(
        HTTP + 'actions.http.old { connector = c, resource_opts.overflow = "drop-oldest" }\n'
        'authorization.sources = [{ type = http, url = "http://127.0.0.1:9/${clientId}" }]')
    with b:
        api = Api(b).login()
        assert "invalid_setting/actions.http.old.resource_opts.overflow" in alarms(api)
        assert not may_publish(b, "t")    # with no_match = allow, and a server that does not answer

        action = {"type": "http", "name": "new", "connector": "c", "resource_opts": {"overflow": "drop-oldest"}}
        answer = api.post("/actions", action)
        assert answer.status == 400 and "write drop_oldest" in answer.text
        assert api.post("/actions", {**action, "resource_opts": {"overflow": "drop_oldest"}}).status == 201
        assert api.post("/authorization/sources", {"type": "built_in_database"}).status == 204    # moves the wrong source
        assert "invalid_setting/authorization.sources.2.url" in alarms(api)

        rules = {"rules": [{"permission": "deny", "action": "all", "topic": "a/${clientId}"}]}
        answer = api.post("/authorization/sources/built_in_database/rules/all", rules)
        assert answer.status == 400 and "${clientId}" in answer.text
        rules["rules"][0].update(topic="a", qos="one")
        answer = api.post("/authorization/sources/built_in_database/rules/all", rules)
        assert answer.status == 400 and "qos: expected 0, 1 or 2" in answer.text
        answer = api.post("/actions_probe", action)
        assert answer.status == 400 and "write drop_oldest" in answer.text
        answer = api.post("/authorization/sources", {"type": "file", "rules": '{deny, all, all, ["${clientId}"]}.'})
        assert answer.status == 400 and "${clientId}" in answer.text

        assert api.delete("/actions/http:old").status == 204
        assert api.delete("/authorization/sources/http").status == 204
        assert [name for name in alarms(api) if name.startswith("invalid_setting/")] == []


def test_an_unknown_variable_in_a_guard_fails_closed():
    condition = """ "str_eq(usrname, 'u')" """
    with Broker(f"""authorization.sources = [{{ type = file, rules = "{{deny, all}}.", precondition = {condition} }}]
listeners.tcp.checked {{ bind = "127.0.0.1:0", authentication = [{{ mechanism = cinfo, checks = [
    {{ is_match = {condition}, result = deny }}, {{ is_match = "true", result = allow }}] }}] }}""") as b:
        assert not may_publish(b, "t")
        with Client(b.port("tcp:checked"), 5) as c:
            assert c.connect("c", username="u").code >= 0x80
        messages = [text for name, text in alarms(Api(b).login()).items() if name.startswith("invalid_setting/")]
        assert len(messages) == 2 and all("usrname is not a known variable" in text for text in messages)
