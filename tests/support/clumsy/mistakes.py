"""Draws wrong settings from the schema. conf/reference.md is generated from it, so a new key is drawn without a change here."""
import copy
import re
from dataclasses import dataclass

from support.nodes.broker import ROOT

OMITTED = "(omitted)"
PLACEHOLDERS = ("N", "NAME", "TYPE")
WRONG_VALUES = {
    "true or false": (True, False),
    "a duration": ("1s", 3600, "30d"),
    "a whole number": (1, 2, 5000),
    "a size": ("1KB", "1MB", "4000GB"),
    "a rate": ("20/s", "100000/s"),
    "a share": ("1%", "99%"),
    "a port": ("127.0.0.1:1884",),
    "an array of texts": ([], ["plnat/#"]),
    "an object": ({}, []),
    "text": ("", "plnat"),
}


@dataclass(frozen=True)
class Key:
    path: tuple
    kind: str
    default: str
    needs_restart: bool


@dataclass(frozen=True)
class Mistake:
    path: tuple
    value: object
    needs_restart: bool = False

    @property
    def key(self):
        return ".".join(str(part + 1) if isinstance(part, int) else part for part in self.path)

    def applied_to(self, settings):
        result = parent = copy.deepcopy(settings)
        for part in self.path[:-1]:
            parent = parent[part] if isinstance(parent, list) else parent.setdefault(part, {})
        if self.value == OMITTED:
            del parent[self.path[-1]]
        else:
            parent[self.path[-1]] = self.value
        return result


def children(value):
    if isinstance(value, list):
        return dict(enumerate(value))
    return value if isinstance(value, dict) else {}


def expand(parts, value):
    """The paths for which a key of the reference stands: a placeholder is each entry that the settings have."""
    if not parts:
        return [()]
    names = children(value) if parts[0] in PLACEHOLDERS else parts[:1]
    return [(name, *rest) for name in names for rest in expand(parts[1:], children(value).get(name))]


def schema_keys(settings):
    rows = re.findall(r"^\| `([\w.]+)` \| (.*?) \| (.*?) \| (.*?) \| (.*)", (ROOT / "conf/reference.md").read_text(), re.M)
    return [Key(path, kind, default.split(",")[0].strip("`"), applies == "restart")
            for name, kind, default, applies, text in rows if not text.startswith("No effect")
            for path in expand(name.split("."), settings)]


def wrong_values(key):
    if key.kind.startswith("one of "):
        values = key.kind.removeprefix("one of ").split(", ")
    else:
        values = next((values for kind, values in WRONG_VALUES.items() if key.kind.startswith(kind)), WRONG_VALUES["text"])
    return [value for value in values if str(value).lower() != key.default]


def slips(value, path=()):
    """Each written entry is left out, and each written text is misspelt. This reaches into keys whose value is an object."""
    for name, child in children(value).items():
        yield Mistake((*path, name), OMITTED)
        if isinstance(child, bool):
            yield Mistake((*path, name), not child)
        elif isinstance(child, str):
            yield Mistake((*path, name), re.sub(r"([a-z])([a-z])", r"\2\1", child, count=1))
        yield from slips(child, (*path, name))


def all_mistakes(settings):
    return [Mistake(key.path, value, key.needs_restart) for key in schema_keys(settings) for value in wrong_values(key)]


def draw(rng, settings):
    """The section is drawn first, so that sections with many keys do not crowd out the others. Most mistakes are in a section in use."""
    from_schema = all_mistakes(settings)
    in_use = [mistake for mistake in from_schema if mistake.path[0] in settings]
    candidates = rng.choice((from_schema, in_use, list(slips(settings))))
    section = rng.choice(sorted({mistake.path[0] for mistake in candidates}))
    return rng.choice([mistake for mistake in candidates if mistake.path[0] == section])
