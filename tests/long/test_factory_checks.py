"""Each check of the factory test passes a sound record, and finds what is wrong in a doctored one."""
import dataclasses

import pytest

from long.factory import checks, lake, monitor, plan
from long.factory.faults import KINDS
from long.factory.options import Options
from long.factory.record import Claim, Count, Login, Probe, Record, Revocation, Sample, Strike
from support.faults.register import Operation

MIB = 1 << 20
END = 300
DEAD = range(100, 150)    # n2 is dead in these seconds
TANK = "lines/basel/eh/tank/reads"
ROWS = [("w", "plant/t", 1, 1), ("w", "plant/t", 1, 2), ("w", "plant/t", 2, 1)]


def write_lake(record, rows, may_repeat=False):
    lake.write_ledger(record.folder, rows, lambda row: may_repeat)


@pytest.fixture
def record(tmp_path):
    r = Record(tmp_path, faults_ended=END, is_complete=True, steady_since=0, witnesses=["n1"])
    (tmp_path / "w.ledger").write_text("".join(f"{word} {topic} {qos} {n}\n" for _, topic, qos, n in ROWS for word in ("offered", "promised")))
    write_lake(r, ROWS)
    for at in range(END):
        r.samples += [Sample(at, "n1", 1, True, ["cluster_node_down"] if at in DEAD[30:] else [], {}, (50 + at % 60) * MIB, 90 * MIB),
                      Sample(at, "n2", 1 + (at > DEAD[-1]), at not in DEAD)]
        r.probes += [Probe(at, at + 0.1, "n1"), Probe(at, at + 0.1, "n2", "refused" if at in DEAD else "")]
    r.progress = {"node n2": [at for at in range(END) if at not in DEAD], "uplink basel": list(range(END)), "lake": list(range(END))}
    r.strikes = [Strike("kill -9", DEAD[0], DEAD[-1], ["cluster_node_down@*"]), Strike("link cut", 10, 20, ["federation_link_down@*"])]
    r.revocations = {"visitor": Revocation(50, 10)}
    r.logins = [Login(55, "n1", "visitor", True), Login(70, "n1", "visitor", False)]
    r.trespasses = [0x87]
    r.readings, r.last_readings = {TANK: [[1, True, True], [2, False, True], [5, True, True]]}, {TANK: 5}
    r.sensor_readings = [(TANK, ts, value) for value, ts in enumerate((1000, 2000, 5000, 7999))]
    r.silences = [{"sensor": TANK, "last_seen": 2000, "last_value": 1}, {"sensor": TANK, "last_seen": 7999, "last_value": 3}]
    r.arrivals, r.complete_by_ms = [("basel", 1000, 2), ("basel", 4000, 5)], {"basel": 4000}
    r.claims = [Claim("basel", 3999, 2, 7000), Claim("basel", 4000, 5, 16000)]
    r.counts = [Count("messages_received", 3, 3)]
    r.setting_history = [Operation("write", 1, 0, 1), Operation("write", 2, 2, 3), Operation("read", 2, 4, 5)]
    return r


def change_samples(record, broker, seconds, **values):
    record.samples = [dataclasses.replace(s, **values) if s.broker == broker and s.at in seconds else s for s in record.samples]


def fail_probes(record, seconds):
    record.probes = [dataclasses.replace(p, problem="silence") if p.node == "n1" and p.began in seconds else p for p in record.probes]


def stall(record, service, seconds):
    record.progress[service] = [at for at in record.progress[service] if at not in seconds]


def leak(record, resource):
    for sample in record.samples_of("n1"):
        setattr(sample, resource, getattr(sample, resource) + sample.at * MIB // 2)


def drop_for_group(record, counted):
    """A group has missed one message of QoS 0."""
    (record.folder / "v.ledger").write_text("offered other 0 1\n")
    (record.folder / "member.ledger").write_text("subscribed 0 $share/g/other 2\n")
    change_samples(record, "n1", range(7, END), losses={checks.counters.NO_MEMBER: str(counted)})


DOCTORED = {
    "messages: lost": lambda r: write_lake(r, ROWS[1:]),
    "messages: duplicated": lambda r: write_lake(r, ROWS + ROWS[2:]),
    "messages: out_of_order": lambda r: write_lake(r, ROWS[::-1]),
    "messages: invented": lambda r: write_lake(r, ROWS + [("w", "plant/t", 1, 3)]),
    "messages: no message was acknowledged": lambda r: [path.unlink() for path in r.folder.glob("*.ledger")],
    "messages: a member that is away": lambda r: r.held_back.append("$share/g/t: 40 messages"),
    f"readings: {TANK}: 7 follows 5 without a gap": lambda r: r.readings[TANK].append([7, False, True]),
    f"readings: {TANK}: 5 follows 5": lambda r: r.readings[TANK].append([5, True, True]),
    f"readings: {TANK}: the window at 6": lambda r: r.readings[TANK].append([6, False, False]),
    f"readings: {TANK} ends at 2": lambda r: r.readings[TANK].pop(),
    f"readings: {TANK} has no reading": lambda r: r.readings[TANK].clear(),
    f"silences: {TANK} fell silent at 7999": lambda r: r.silences.pop(),
    f"silences: {TANK} is reported wrongly or twice, at 2000": lambda r: r.silences.append(r.silences[0]),
    f"silences: {TANK} ": lambda r: r.silences[0].update(last_value=0),
    "silences: a result says that it lacks input": lambda r: r.silences[0].update(incomplete=["late"]),
    "completeness: basel was called complete until 4000 in round 4": lambda r: r.claims.append(Claim("basel", 4000, 4, 13000)),
    "completeness: basel has not caught up": lambda r: r.claims.pop(),
    "access: n2 admitted visitor": lambda r: r.logins.append(Login(66, "n2", "visitor", True)),
    "access: a forbidden publish was answered with 0x10": lambda r: r.trespasses.append(0x10),
    "readiness: n1 was ready and did not serve": lambda r: fail_probes(r, range(200, 235)),
    "readiness: n2 was ready and did not serve": lambda r: change_samples(r, "n2", DEAD, is_ready=True),
    "alarms: uplink basel stood still": lambda r: stall(r, "uplink basel", range(200, 250)),
    "alarms: lake stood still from 99 s": lambda r: stall(r, "lake", DEAD),    # the alarm about n2 does not explain it
    "alarms: lake stood still from 249 s to 300 s": lambda r: stall(r, "lake", range(250, END)),
    "alarms: link cut": lambda r: setattr(r.strikes[1], "ended", 60),
    "alarms: still active": lambda r: r.last_alarms.append("disk_reserve@n1"),
    "counters: messages_received is 4": lambda r: setattr(r.counts[0], "reported", 4),
    "counters: no counter was compared": lambda r: r.counts.clear(),
    "counters: n1 counted a loss at 7 s": lambda r: change_samples(r, "n1", range(7, 99), losses={"emqx_delivery_dropped_retention": "1"}),
    "counters: n1 counted a loss at 9 s": lambda r: (r.announced_drops.update({"n1/1": 5}),
                                                     change_samples(r, "n1", range(7, 9), losses={"emqx_delivery_dropped_quota": "5"}),
                                                     change_samples(r, "n1", range(9, 99), losses={"emqx_delivery_dropped_quota": "6"})),
    "counters: emqx_delivery_dropped_no_member adds up to 2": lambda r: drop_for_group(r, 2),
    "settings: ": lambda r: r.setting_history.append(Operation("read", 1, 6, 7, "n2")),
    "resources: not flat: memory of n1": lambda r: leak(r, "memory_bytes"),
    "resources: not flat: disk of n1": lambda r: leak(r, "disk_bytes"),
}
HARMLESS = {
    "nothing": lambda r: None,
    "QoS 1 comes twice": lambda r: write_lake(r, ROWS + ROWS[:1]),
    "the previous release repeats QoS 2": lambda r: write_lake(r, ROWS + ROWS[2:], may_repeat=True),
    "a message of QoS 0 finds no member": lambda r: drop_for_group(r, 1),
    "a site's clock is set back": lambda r: (r.site_clock_steps.update(basel=10**6), r.sensor_readings.append((TANK, 3500, 4))),
    "a node's clock is set back": lambda r: (r.node_clock_steps.append((6000, -600)), r.silences.pop()),
    "a ready node fails briefly": lambda r: fail_probes(r, range(200, 220)),
    "a ready node declares that it has no quorum":
        lambda r: (fail_probes(r, range(200, 250)), change_samples(r, "n1", range(210, 250), alarms=["cluster_no_quorum"])),
    "an outage has its alarm":
        lambda r: (stall(r, "uplink basel", range(200, 250)), change_samples(r, "n1", [210], alarms=["federation_site_down"])),
}


@pytest.mark.parametrize("expected", DOCTORED)
def test_a_doctored_record_is_found(record, expected):
    DOCTORED[expected](record)
    violations = checks.violations(record)
    assert violations and all(text.startswith(expected) for text in violations), violations


@pytest.mark.parametrize("change", HARMLESS)
def test_a_sound_record_passes(record, change):
    HARMLESS[change](record)
    assert checks.violations(record) == []
    assert len(checks.summaries(record)) == len(checks.CHECKS)


def test_every_check_has_a_doctored_record():
    assert {expected.partition(":")[0] for expected in DOCTORED} == set(map(checks.name_of, checks.CHECKS))


def test_a_dead_node_without_an_alarm_is_found_by_the_outage_and_by_the_fault(record):
    change_samples(record, "n1", DEAD, alarms=["high_cpu_usage"])
    assert [text.split(" from ")[0] for text in checks.violations(record)] == ["alarms: node n2 stood still", "alarms: kill -9"]


def test_a_scrape_gives_its_alarms_and_losses():
    scrape = ('emqx_alarms_active{name="disk_reserve"} 1\nemqx_alarms_active{name="disk_stalled"} 0\n'
              'emqx_delivery_dropped_retention 2\nemqx_delivery_dropped_quota 0\nemqx_delivery_dropped_qos0_msg 9\n'
              'emqx_federation_site_gaps{site="graz",direction="up"} 1\n')
    assert monitor.alarms_in(scrape) == ["disk_reserve"]
    assert [name.partition("{")[0] for name, _ in monitor.LOSS.findall(scrape)] == ["emqx_delivery_dropped_retention", "emqx_federation_site_gaps"]


def test_a_seed_gives_one_plan_and_an_hour_has_every_kind_of_fault():
    options = Options(seed=7, nodes=4, previous="old")
    steps = plan.for_time(options, 3600, steady_after_s=600)
    assert steps == plan.for_time(options, 3600, steady_after_s=600) != plan.for_time(dataclasses.replace(options, seed=8), 3600, steady_after_s=600)
    assert {fault.kind for step in steps for fault in step.faults} == {kind.name for kind in KINDS.values() if kind.needs(options)}
    for fault in (fault for step in steps if step.is_steady for fault in step.faults if KINDS[fault.kind].restarts):
        assert fault.nodes[0] != 0 and fault.site != 0 and not KINDS[fault.kind].strikes_all


def test_no_step_keeps_a_node_cut_off_for_a_ban_while_another_has_lost_its_data():
    for step in plan.for_time(Options(seed=100, previous="old"), 36000):
        kinds = {fault.kind for fault in step.faults}
        assert not ("banned behind a cut" in kinds and kinds & {"replaced", "volume lost"}), step
