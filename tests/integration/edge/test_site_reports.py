"""A site's refusals and the severity of its alarms reach the cloud."""
import pytest

from support.nodes.api import Api
from support.nodes.broker import certificates
from support.nodes.ctl import ctl
from support.nodes.federation_peers import client
from support.nodes.fleet import SMALL, Fleet
from support.nodes.ports import free_port
from support.waiting import eventually


def test_the_cloud_diagnoses_a_refusal_at_a_site_from_its_record():
    name = 'plc 7" topic=other'
    with Fleet(SMALL) as fleet, client(fleet.cloud, "historian", "plant/#", keepalive=0):
        edge = fleet.gateway("zug", "mainspring.topic_policy { enable = true, min_levels = 4 }\n")
        with client(edge, name) as plc:
            for _ in range(30):    # more than the log takes
                plc.publish("plant/zug/oven", b"1", 1)
        row, = eventually(lambda: [row for row in fleet.api.get("/federation/sites/zug/refusals").json if row["count"] == 30])
        assert (row["stage"], row["clientid"], row["topic"]) == ("policy", name, "plant/zug/oven")
        for subject, is_reported in ((("--client", name), True), (("--topic", "plant/zug/oven"), True), (("--topic", "plant/zug/saw/t"), False)):
            text = ctl(fleet.cloud, "diagnose", *subject, "--wait", "0").stdout
            assert ("Site zug reports: publish_refused" in text) == ("may stop at: Links" in text) == is_reported, text


def test_a_critical_alarm_keeps_its_severity_and_remedy_behind_more_warnings_than_a_site_reports():
    def alarms(api):
        return {alarm["name"]: alarm for alarm in api.get("/alarms", limit=1000).json["data"]}

    port = free_port()
    conf = "".join(f'mainspring.devices.d{i} {{ driver = modbus, topic = "plant/zug/d{i}", tcp = "127.0.0.1:{port}", unit_id = {i + 1}, tags.t.address = 0 }}\n'
                   for i in range(34))
    conf += 'mainspring.authorization.sources = [{ type = file, path = "absent.conf" }]\n'
    with Fleet(SMALL) as fleet:
        edge = fleet.gateway("zug", conf)
        eventually(lambda: fleet.site("zug")["health"]["alarm_count"] > 34)
        assert "authorization_unusable" in [alarm["name"] for alarm in fleet.site("zug")["health"]["alarms"]]
        own = alarms(Api(edge).login(password=(edge.data_dir / "initial_admin_password").read_text().strip()))["authorization_unusable"]
        shown = eventually(lambda: alarms(fleet.api).get("federation_site_alarms/zug/authorization_unusable"))
        assert (shown["severity"], shown["remedy"]) == ("critical", "At the site: " + own["remedy"])
        assert 'alarm="authorization_unusable"' in fleet.api.get("/prometheus/stats").text


@pytest.mark.slow
@pytest.mark.feature
def test_a_site_reports_the_outage_of_another_link_but_not_that_of_the_link_which_has_just_returned():
    certs = certificates()
    lab = f"""mainspring.federation.links.lab {{ server = "127.0.0.1:{free_port()}", up = [{{ topic = "lab/#" }}]
        ssl {{ enable = true, cacertfile = "{certs.ca}", certfile = "{certs.client_cert}", keyfile = "{certs.client_key}" }} }}\n"""
    with Fleet(SMALL) as fleet:
        edge = fleet.gateway("zug", lab)
        for outage in 1, 2, 3:
            fleet.line.close()
            edge.hurry_until(lambda outage=outage: edge.log_text().count('is_activated name="federation_link_down/cloud"') == outage, step=5)
            fleet.line.open()
            edge.hurry_until(lambda outage=outage: edge.log_text().count('is_deactivated name="federation_link_down/cloud"') == outage, step=5)
        eventually(lambda: "federation_site_alarms/zug/federation_link_down/lab" in fleet.cloud.log_text())
        assert "federation_link_down/cloud" not in fleet.cloud.log_text()
