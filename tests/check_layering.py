#!/usr/bin/python3
"""Reads every #include of the tree against tests/layering.txt, and every README.md against its folder (check_readmes.py).

    check_layering.py ROOT         prints what is not allowed; exits 1 if there is any
    check_layering.py --self-test  proves on made trees that each kind of offence is seen
"""
import pathlib
import re
import sys
import tempfile

import check_copies
import check_readmes
import reference_docs

RULES = pathlib.Path(__file__).resolve().parent / "layering.txt"
INCLUDE = re.compile(r'^\s*#\s*include\s*(["<])([^">]+)[">]')
TOP = ("broker", "cluster", "storage", "auth", "bridge", "conf", "loadtest")
BASE = "broker/lib/base"


class Rules:
    def __init__(self, text, root):
        self.layers = {}    # folder or file -> the layers that it may use
        self.public = {}    # layer -> its public headers
        self.friends = {}   # layer -> the layers that may include all of its headers
        self.doors = {}     # library header, or folder of them -> files that may
        self.libraries = set()
        for line in re.sub(r"\n +", " ", text).splitlines():
            if not line.strip() or line.startswith("#"):
                continue
            kind, name, allowed = re.fullmatch(r"(layer|part|door)\s+(\S+):\s*(.*)", line).groups()
            (self.doors if kind == "door" else self.layers)[name] = allowed.split()
            if kind == "layer":
                self.libraries.add(name)
        for name in self.layers:
            file = root / name / "public.txt"
            headers, _, friends = re.sub(r"#.*", "", file.read_text() if file.is_file() else "").partition("friends:")
            self.public[name] = {f"{name}/{header}" for header in headers.split()}
            self.friends[name] = friends.split()

    def layer_of(self, path):
        """The layer a file belongs to: the file itself if it is one, else the nearest folder above it."""
        for name in (path, *map(str, pathlib.PurePath(path).parents)):
            if name in self.layers:
                return name
        return None

    def objection(self, layer, target):
        """Why the layer may not include the header; None if it may."""
        owner = self.layer_of(target)
        if owner == layer or target in self.layers[layer]:
            return None
        if owner != BASE and owner not in self.layers[layer]:
            return f"its line in tests/layering.txt lacks {owner}"
        if {target, f"{owner}/*"} & self.public[owner] or layer in self.friends[owner]:
            return None
        return f"{owner}/public.txt does not name it"

    def door_of(self, header):
        return next((files for door, files in self.doors.items()
                     if header == door or (door.endswith("/") and header.startswith(door))), None)


def offences(root, rules):
    """(number of files read, messages)"""
    files = sorted(p for top in TOP for suffix in ("c", "h", "def") for p in (root / top).rglob(f"*.{suffix}"))
    found = []
    for file in files:
        path = str(file.relative_to(root))
        layer = rules.layer_of(path)
        if layer is None:
            found.append(f"{path}: in no layer")
            continue
        for number, line in enumerate(file.read_text(errors="replace").splitlines(), 1):
            match = INCLUDE.match(line)
            if not match:
                continue
            quote, target = match.groups()
            where = f"{path}:{number}"
            doors = rules.door_of(target)
            if doors is not None:
                if not any(path == d or (d.endswith("/") and path.startswith(d)) for d in doors):
                    found.append(f"{where}: <{target}> only in {' '.join(doors)}")
            elif quote == '"' or (root / target).is_file():
                if not target.startswith(tuple(t + "/" for t in TOP)):
                    found.append(f'{where}: "{target}" is not written from the root')
                elif rules.layer_of(target) is None:
                    found.append(f'{where}: "{target}" is in no layer')
                elif objection := rules.objection(layer, target):
                    found.append(f'{where}: {layer} may not include "{target}": {objection}')
    return len(files), found


def structure_offences(root, rules):
    """Messages: stale paths in layering.txt, libraries that CMake and layering.txt do not share."""
    listed = set(rules.layers).union(*rules.layers.values(), *rules.doors.values())
    found = [f"tests/layering.txt: {path} does not exist" for path in sorted(listed) if not (root / path).exists()]
    found += [f"{layer}/public.txt: {path} does not exist" for layer in rules.layers
              for path in sorted({*rules.public[layer], *rules.friends[layer]} - {f"{layer}/*"}) if not (root / path).exists()]
    built = set(re.findall(r"^ms_library\((\S+)", (root / "CMakeLists.txt").read_text(), re.MULTILINE))
    found += [f"CMakeLists.txt: library {name} is no layer of tests/layering.txt" for name in sorted(built - rules.libraries)]
    found += [f"tests/layering.txt: layer {name} is no library of CMakeLists.txt" for name in sorted(rules.libraries - built)]
    return found


STRUCTURE_SELF_TEST = (
    # layering.txt, CMakeLists.txt, conf/public.txt, a part of the message (None: allowed)
    ("layer conf:", "ms_library(conf LOG CONF)", "conf.h", None),
    ("layer conf:", "ms_library(conf LOG CONF)", "gone.h", "conf/gone.h does not exist"),
    ("layer conf: gone", "ms_library(conf LOG CONF)", "", "gone does not exist"),
    ("layer conf:\ndoor uv.h: conf/gone.c", "ms_library(conf LOG CONF)", "", "conf/gone.c does not exist"),
    ("layer conf:", "", "", "is no library of CMakeLists.txt"),
    ("part conf:", "ms_library(conf LOG CONF)", "", "is no layer of tests/layering.txt"),
)


def structure_self_test():
    wrong = 0
    for rules, cmake, public, expected in STRUCTURE_SELF_TEST:
        with tempfile.TemporaryDirectory() as folder:
            root = pathlib.Path(folder)
            (root / "conf").mkdir()
            (root / "CMakeLists.txt").write_text(cmake)
            (root / "conf/conf.h").touch()
            (root / "conf/public.txt").write_text(public)
            found = structure_offences(root, Rules(rules, root))
        if not (not found if expected is None else len(found) == 1 and expected in found[0]):
            wrong += 1
            print(f"{rules!r} with {cmake!r}: expected {expected}, found {found}")
    return wrong


SELF_TEST = (
    # file, include, a part of the message (None: allowed)
    ("broker/lib/base/list.c", '"broker/lib/base/list.h"', None),
    ("broker/lib/mqtt/decode.c", '"broker/lib/base/cursor.h"', None),
    ("broker/core/durable/durable.c", '"storage/state/state_db.h"', None),
    ("broker/core/session/session.c", '"storage/shard/shard.h"', "broker/core may not include"),
    ("broker/core/session/session.c", '"broker/core/durable/durable_parts.h"', "broker/core may not include"),
    ("storage/log/log.c", '"storage/state/rows.h"', "storage/log may not include"),
    ("broker/core/session/session.c", "<event2/event.h>", None),
    ("broker/main.c", '"broker/feature/feature.h"', None),
    ("broker/core/transport/transport_ws.c", "<libwebsockets.h>", None),
    ("broker/lib/base/list.c", '"broker/lib/mqtt/message.h"', "broker/lib/base may not include"),
    ("broker/lib/mqtt/decode.c", '"broker/core/session/session.h"', "broker/lib/mqtt may not include"),
    ("conf/settings/conf.c", '"broker/lib/mqtt/packet.h"', "conf may not include"),
    ("storage/db/db.c", '"broker/core/broker.h"', "storage/db may not include"),
    ("storage/db/db.c", '"auth/auth.h"', "storage/db may not include"),
    ("broker/core/session/session.c", '"broker/feature/feature.h"', "broker/core may not include"),
    ("broker/core/session/session.c", '"storage/shard/index.h"', "broker/core may not include"),
    ("broker/feature/retainer/retainer.c", '"broker/core/worker.h"', None),
    ("broker/feature/retainer/retainer.c", '"storage/shard/index.h"', "broker/feature may not include"),
    ("bridge/rules/rule.c", '"broker/core/routing/router.h"', "bridge/rules may not include"),
    ("broker/feature/retainer/retainer.c", '"bridge/bridge.h"', "broker/feature may not include"),
    ("broker/ctl/command_conf.c", '"broker/admin/settings/settings.h"', "broker/ctl may not include"),
    ("broker/ctl/cluster.c", '"broker/core/broker.h"', "broker/ctl may not include"),
    ("loadtest/client/client.c", '"broker/core/session/session.h"', "loadtest may not include"),
    ("broker/core/protocol/connection.c", "<libwebsockets.h>", "only in broker/core/transport/transport_ws.c"),
    ("broker/core/session/session.c", "<rocksdb/c.h>", "only in storage/"),
    ("broker/core/session/session.c", '"inflight.h"', "not written from the root"),
)


def self_test():
    rules = Rules(RULES.read_text(), RULES.parents[1])
    wrong = structure_self_test() + check_copies.self_test()
    for path, include, expected in SELF_TEST:
        with tempfile.TemporaryDirectory() as folder:
            file = pathlib.Path(folder, path)
            file.parent.mkdir(parents=True)
            file.write_text(f"/* made */\n#include {include}\n")
            _, found = offences(pathlib.Path(folder), rules)
        seen = not found if expected is None else len(found) == 1 and expected in found[0]
        if not seen:
            wrong += 1
            print(f"{path} including {include}: expected {expected}, found {found}")
    print(f"{len(SELF_TEST) + len(STRUCTURE_SELF_TEST)} made trees, {wrong} judged wrongly")
    return 1 if wrong else 0


def main():
    if sys.argv[1:] == ["--self-test"]:
        return self_test()
    root = pathlib.Path(sys.argv[1]).resolve()
    rules = Rules(RULES.read_text(), root)
    count, found = offences(root, rules)
    found += structure_offences(root, rules) + check_copies.offences(root)
    readmes, untrue = check_readmes.offences(root)
    untrue += reference_docs.offences(root)
    print("\n".join(found + untrue + [f"{count} files read, {len(found)} offences against the layering",
                                      f"{readmes} READMEs read, {len(untrue)} things not so"]))
    return 1 if found or untrue or not count else 0


if __name__ == "__main__":
    sys.exit(main())
