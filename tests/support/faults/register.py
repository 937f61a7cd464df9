"""A setting of the cluster as a register, written and read on any node, and a verdict on what was seen.

A node shows the settings it has, which may be old where it is cut off: of such reads no node goes back, nor forgets what was
written there. Who has changed something on a node first sees what is so everywhere: writes and those reads (`newest`) are
linearizable.

Each write has a value of its own. Then a history is linearizable exactly when, with the operations of one value (its write and
the reads that saw it) as a group that lasts from its first end to its last beginning,

    no read ends before its value's write begins,
    no two groups overlap that have an end before a beginning (the value certainly held from the one to the other),
    and no other group lies within such a one           (Gibbons and Korach, Testing Shared Memories, 1997)
"""
import math
from dataclasses import dataclass


@dataclass
class Operation:
    kind: str             # "write" or "read"
    value: int
    began: float
    ended: float = math.inf    # a write nobody heard the end of: it may happen later, or never
    where: str = ""
    newest: bool = True    # a read behind a change of something else, on the same node

    def __str__(self):
        return f"{self.kind} {self.value} on {self.where}, {self.began:.3f} to {self.ended:.3f}"


@dataclass
class Group:
    operations: list

    def __post_init__(self):
        self.first_end = min(self.operations, key=lambda o: o.ended)
        self.last_begin = max(self.operations, key=lambda o: o.began)
        self.held = self.first_end.ended < self.last_begin.began
        self.since, self.until = sorted((self.first_end.ended, self.last_begin.began))

    def __str__(self):
        return f"{self.first_end}; {self.last_begin}"


def judge(history):
    """Texts, one for each thing that no order explains; the first value must have been written, too."""
    writes = {o.value: o for o in history if o.kind == "write"}
    unwritten = [o for o in history if o.value not in writes or o.ended < writes[o.value].began]
    return ([f"read before it was written: {o}" for o in unwritten]
            or _judge_nodes(history, writes) + _judge_order([o for o in history if o.newest]))


def _judge_nodes(history, writes):
    wrong = []
    for where in {o.where for o in history}:
        seen = sorted((o for o in history if o.where == where and not math.isinf(o.ended)), key=lambda o: o.ended)
        newest = None    # of the values seen there by then, that whose write began last
        ended = iter(seen)
        later = next(ended, None)
        for o in sorted(seen, key=lambda o: o.began):
            while later is not None and later.ended < o.began:
                if newest is None or writes[later.value].began > writes[newest.value].began:
                    newest = later
                later = next(ended, None)
            if newest and writes[o.value].ended < writes[newest.value].began:
                wrong.append(f"a node went back: {newest}; {o}")
    return wrong


def _judge_order(history):
    by_value = {}
    for o in history:
        by_value.setdefault(o.value, []).append(o)
    groups = [Group(operations) for operations in by_value.values()
              if len(operations) > 1 or not math.isinf(operations[0].ended)]    # else nobody saw that it happened
    groups.sort(key=lambda g: g.since)
    held = [g for g in groups if g.held]
    wrong = [f"two values held at once: {a} | {b}" for a, b in zip(held, held[1:]) if b.since < a.until]
    for g in groups:
        wrong += [f"seen while another held: {g} | {h}" for h in held if not g.held and h.since < g.since and g.until < h.until]
    return wrong
