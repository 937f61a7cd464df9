"""A report that an OpenTelemetry collector cannot take now is sent again, and what it rejects is logged."""
from support.mqtt.mqtt_raw import Client
from support.nodes.broker import Broker
from support.servers.http_auth import HttpAuth
from support.waiting import eventually


def test_a_report_is_sent_again_until_the_collector_has_judged_it():
    answers = [(503, None), (200, {"partialSuccess": {"rejectedLogRecords": "1", "errorMessage": "too old"}})]
    with HttpAuth({"/v1/logs": lambda asked: answers.pop(0) if b"packet_refused" in asked[3] else (200, {})}) as collector:
        with Broker(f'opentelemetry.exporter.endpoint = "{collector.url}"\n'
                    "opentelemetry.logs { enable = true, scheduled_delay = 100ms }") as b, Client(b.port()) as c:
            c.send_bytes(b"\xf0\x00")
            eventually(lambda: 'rejected=1 reason="too old"' in b.log_text())
        first, second = (asked[3] for asked in collector.asked if b"packet_refused" in asked[3])
        assert first == second
