"""The edge values of each type, with some that a seed draws, and what it means that one has arrived."""
import math
import random
import struct
from collections import namedtuple
from datetime import datetime, timedelta, timezone

from support.mqtt import sparkplug

EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
MS = timedelta(milliseconds=1)
INTEGERS = {f"{sign}{bits}": (0, 2**bits - 1) if sign == "u" else (-2**(bits - 1), 2**(bits - 1) - 1) for bits in (8, 16, 32, 64) for sign in "ui"}
FLOATS = ("f32", "f64")
FORMATS = dict(zip([*INTEGERS, *FLOATS, "bool"], "BbHhIiQqfd?", strict=True))    # of struct
DATATYPES = {"i8": 1, "i16": 2, "i32": 3, "i64": 4, "u8": 5, "u16": 6, "u32": 7, "u64": 8, "f32": 9, "f64": 10, "bool": 11, "text": 12, "time": 13,
             "null": 10}
TEXT_BYTES = 60    # every text fits into these
TEXTS = ["", 'say "hi", it\'s', "two\nlines\r\n\t", "Gr\u00fc\u00dfe \u20ac \U0001f3ed", "C:\\new\\", " 007 ", "21.10", "null", "${v} $1 ? %s", '{"a": 1}']


class Value(namedtuple("Value", "kind value")):
    """A time is a datetime of whole milliseconds."""

    def as_json(self):
        return self.value.isoformat(timespec="milliseconds").replace("+00:00", "Z") if self.kind == "time" else self.value

    def as_sparkplug(self, name, has_datatype=True):
        """A payload. An integer beyond its type has all its bits on the wire, as far as there are 64."""
        kind, value = self
        if kind in INTEGERS:
            is_long = kind.endswith("64") or kind == "u32" and not has_datatype    # which a birth calls Int64
            value_field = sparkplug.LONG_VALUE if is_long else sparkplug.INT_VALUE
            value += 0 if value >= 0 else 2**32 if value >= -2**31 and not is_long else 2**64
        elif kind == "time":
            value_field, value = sparkplug.LONG_VALUE, (value - EPOCH) // MS
        elif kind == "null":
            value_field, value = sparkplug.IS_NULL, 1
        else:
            value_field = sparkplug.FLOAT_VALUE + DATATYPES[kind] - DATATYPES["f32"]
        return sparkplug.one_metric(name, DATATYPES[kind] if has_datatype else 0, value_field, value)

    def matches(self, got):
        """`got` is of the same family of types. A float32 may have any digits that lead back to it."""
        if self.kind == "time":
            return isinstance(got, str | datetime) and as_time(got) == self.value
        if self.kind in INTEGERS or self.kind in FLOATS:
            if type(got) not in (int, float):
                return False
            return got == self.value if self.kind in INTEGERS else (single(got) if self.kind == "f32" else float(got)) == self.value
        return type(got) is type(self.value) and got == self.value

    def matches_text(self, text):
        """For a target that has only text."""
        if self.kind in ("text", "time"):
            return self.matches(text)
        if self.kind in ("bool", "null"):
            return text == {True: "true", False: "false", None: "null"}[self.value]
        return isinstance(text, str) and self.matches(int(text) if text.lstrip("-").isdigit() else float(text))


def as_time(value):
    time = datetime.fromisoformat(value) if isinstance(value, str) else value
    return time if time.tzinfo else time.replace(tzinfo=timezone.utc)


def single(number):
    """The nearest float32; infinite beyond its range."""
    try:
        return struct.unpack("<f", struct.pack("<f", number))[0]
    except OverflowError:
        return math.copysign(math.inf, number)


def _any_float(draw, kind):
    form = "<" + FORMATS[kind]
    while not math.isfinite(number := struct.unpack(form, draw.randbytes(struct.calcsize(form)))[0]):
        pass
    return number


def edge_values(seed):
    draw = random.Random(seed)
    by_kind = {kind: [low, high, draw.randint(low, high)] for kind, (low, high) in INTEGERS.items()}
    by_kind["i64"] += [-1, 2**53 + 1, -2**53 - 1]
    by_kind["u64"] += [2**63]
    by_kind["f32"] = [*map(single, (1e-45, 1.1754944e-38, 0.1, -16777216, 3.4028234e38, -3.4028234e38)), _any_float(draw, "f32")]
    by_kind["f64"] = [3.4028235e38,    # the largest float32, as a reading has it
                      5e-324, 2.2250738585072014e-308, 3.2e-11, 0.1 + 0.2, 2.0, 1.2345678901234567e18, 1e22, -1.7976931348623157e308,
                      _any_float(draw, "f64")]
    by_kind["bool"], by_kind["null"] = [False, True], [None]
    by_kind["text"] = [*TEXTS, "".join(draw.choices("".join(TEXTS), k=TEXT_BYTES // 4))]
    by_kind["time"] = [EPOCH + ms * MS for ms in (1, 1709251199999, 2**31 * 1000, 9223372035999, draw.randrange(2**43))]
    return [Value(kind, value) for kind, values in by_kind.items() for value in values]


def values_beyond(kind):
    """What a tag of this type cannot hold, or may not."""
    if kind in INTEGERS:
        low, high = INTEGERS[kind]
        wide = [Value("i64" if n < 2**63 else "u64", n) for n in (low - 1, high + 1, high + 6) if -2**63 <= n < 2**64]
        return [*wide, Value("f64", 1.5), Value("f64", 1e300), Value("f64", float(high + 1)), Value("text", "1"), Value("null", None)]
    return {"f32": [Value("f64", 3.5e38), Value("f64", -1e300)], "f64": [Value("text", "1.5"), Value("null", None)],
            "bool": [Value("u8", 2), Value("text", "false")],
            "text": [Value("text", "a\0b"), Value("text", "x" * (TEXT_BYTES + 1)), Value("null", None)],
            "time": [Value("time", datetime(9999, 12, 31, 23, 59, 59, tzinfo=timezone.utc)), Value("text", "2023-02-29T00:00:00Z")]}[kind]
