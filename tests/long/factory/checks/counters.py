"""The product's counters agree with the ledgers: audit.py has compared them, and no broker has counted a loss that did not happen."""
from support.mqtt import ledger

NO_MEMBER = "emqx_delivery_dropped_no_member"    # it also counts QoS 0 that reaches a node just after the last member there has left
FULL_VOLUME = ("emqx_durable_trimmed_quota", "emqx_delivery_dropped_disk_reserve", "emqx_delivery_dropped_quota")


def is_announced(record, sample, name):
    return name in FULL_VOLUME and int(sample.losses[name]) <= record.announced_drops.get(f"{sample.broker}/{sample.life}", 0)


def total_of(record, name):
    """Over all lives of all brokers."""
    return sum({(sample.broker, sample.life): int(sample.losses[name]) for sample in record.samples if name in sample.losses}.values())


def violations(record):
    for count in record.counts:
        if count.reported != count.expected:
            yield f"{count.name} is {count.reported:g}, but the ledgers give {count.expected:g}"
    if record.is_complete and not record.counts:
        yield "no counter was compared"
    first_losses = {(sample.broker, name): sample for sample in reversed(record.samples) for name in sample.losses
                    if name != NO_MEMBER and not is_announced(record, sample, name)}
    for (broker, name), sample in first_losses.items():
        yield f"{broker} counted a loss at {sample.at:.0f} s: {name} {sample.losses[name]}"
    if (dropped := total_of(record, NO_MEMBER)) and dropped > (missed := ledger.judge(record.folder).missed_by_groups):
        yield f"{NO_MEMBER} adds up to {dropped}, but the shared groups missed only {missed} messages of QoS 0"


def summary(record):
    return f"{len(record.counts)} compared with the ledgers; {len(record.samples)} scrapes searched for losses"
