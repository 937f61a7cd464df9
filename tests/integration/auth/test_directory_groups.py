"""Roles by the groups of an LDAP user, and an authenticator with several servers."""
import socket

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.broker import SECURE, Broker
from support.nodes.ports import free_port
from support.servers.databases import Ldap
from support.servers.gate import Gate

GROUPS = {
    "cn=Operators,dc=test": ("anna", "carl", "erik"),
    "cn=Ölwechsel,dc=test": ("erik",),
    "cn=Guests,dc=test": ("carl",),
    "cn=Operators,uid=bert,dc=test": ("bert",),
    "cn=Former Operators,dc=test": ("bert",),
}


class Directory(Ldap):
    overlays = "moduleload memberof\noverlay memberof\n"


class StalledSearches(Gate):
    """With `stalls`, binds pass, and the searches for a user are dropped."""
    stalls, stalled = False, 0

    def rewrite(self, data, is_request):
        if not (self.stalls and is_request and b"memberOf" in data):
            return data
        self.stalled += 1
        return b""


@pytest.fixture(scope="module")
def directory():
    def person(name):
        return "\n".join([f"dn: uid={name},dc=test", "objectClass: inetOrgPerson", f"uid: {name}", f"cn: {name}", f"sn: {name}",
                          "userPassword: pw", *(f"memberOf: {group}" for group, members in GROUPS.items() if name in members)])

    with Directory([person(name) for name in ("anna", "bert", "carl", "dora", "erik")]) as server:
        yield server


def settings(directory, server, timeout="1m"):
    return SECURE + f"""authentication = [{{ mechanism = password_based, backend = ldap, {server}, base_dn = "dc=test"
            username = "{directory.user}", password = "{directory.password}", filter = "(uid=${{username}})", method.type = bind
            query_timeout = {timeout} }}]
        mqtt.idle_timeout = 10m
        authorization {{ sources = [], no_match = deny, roles {{
            guests {{ match.group = ["cn=guest*,dc=test", "cn=ölwechsel,dc=test"], rules = [{{ permission = deny, action = publish, topic = "line/stop" }}] }}
            operators {{ match.group = "CN=operators, DC=test", rules = [{{ permission = allow, action = publish, topic = "line/#" }}] }}
            others {{ match.group = ["*", Operators], rules = [{{ permission = allow, action = publish, topic = "#" }}] }} }} }}
    """


def may_publish(b, name, topic):
    with Client(b.port()) as c:
        assert c.connect(name, username=name, password="pw").code == 0
        return c.publish(topic, "m", 1).code < 0x80


def test_a_role_matches_a_group_by_its_whole_name(directory):
    with Broker(settings(directory, f'server = "127.0.0.1:{directory.port}"')) as b:
        allowed = {name: [topic for topic in ("line/start", "line/stop") if may_publish(b, name, topic)] for name in ("anna", "bert", "carl", "dora", "erik")}
    assert allowed == {"anna": ["line/start", "line/stop"], "bert": [], "carl": ["line/start"], "dora": [], "erik": ["line/start"]}


@pytest.mark.parametrize("form", ['server = "{}, {}, {}"', 'servers = ["{}", "{}", "{}"]'])
def test_the_next_server_is_used_when_one_is_absent_or_goes(directory, form):
    with Gate(directory.port) as second:
        servers = form.format(*(f"127.0.0.1:{port}" for port in (free_port(), second.port, directory.port)))
        with Broker(settings(directory, servers)) as b:
            assert may_publish(b, "anna", "line/start")
            second.close()
            assert may_publish(b, "carl", "line/start")


def test_the_next_server_is_used_when_one_does_not_answer(directory):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        servers = f'server = "127.0.0.1:{silent.getsockname()[1]}, 127.0.0.1:{directory.port}"'
        with Broker(settings(directory, servers, "3s")) as b:
            assert may_publish(b, "anna", "line/start")


@pytest.mark.parametrize("is_in_use", [False, True])
def test_the_next_server_is_used_when_one_binds_but_does_not_search(directory, is_in_use):
    with StalledSearches(directory.port) as first:
        with Broker(settings(directory, f'server = "127.0.0.1:{first.port}, 127.0.0.1:{directory.port}"', "3s")) as b:
            assert not is_in_use or may_publish(b, "anna", "line/start")
            first.stalls = True
            assert may_publish(b, "carl", "line/start") and may_publish(b, "anna", "line/start")
            assert first.stalled == 1


class RefusingDirectory(Ldap):
    overlays = "restrict search\n"


def test_the_next_server_is_used_when_one_refuses_to_search(directory):
    with RefusingDirectory([]) as first, Broker(settings(directory, f'server = "127.0.0.1:{first.port}, 127.0.0.1:{directory.port}"')) as b:
        assert may_publish(b, "anna", "line/start")


def group(name, *members):
    return "\n".join([f"dn: cn={name},dc=test", "objectClass: groupOfNames", f"cn: {name}", *(f"member: {m},dc=test" for m in members)])


class RangedDirectory(Ldap):
    """An entry stores the ranges in which Active Directory sends a long attribute."""
    definitions = "attributeoptions range=\nattributetype ( 1.2.840.113556.1.2.102 NAME 'memberOf' SUP distinguishedName )\n"


class OpenRanges(Gate):
    """slapd refuses the * that stands for the end of the values."""

    def rewrite(self, data, is_request):
        if is_request:
            return data.replace(b"range=1-*", b"range=1-1").replace(b"range=2-*", b"range=2-2").replace(b"range=3-*", b"range=3-3")
        return data.replace(b"range=3-3", b"range=3-*")


class ActiveDirectory(RangedDirectory):
    def prepare(self):
        (self.folder / "root.ldif").write_text("dn:\nsupportedCapabilities: 1.2.840.113556.1.4.800\n")
        self.definitions += ("attributetype ( 1.2.840.113556.1.4.1417 NAME 'supportedCapabilities' SYNTAX 1.3.6.1.4.1.1466.115.121.1.15 )\n"
                             f"rootDSE {self.folder}/root.ldif\n")
        super().prepare()


@pytest.mark.parametrize("product", [ActiveDirectory, RangedDirectory])
def test_nested_groups_count_in_active_directory_and_ranges_are_read_to_their_end(product):
    def person(name, *member_of):
        return "\n".join([f"dn: uid={name},dc=test", "objectClass: account", "objectClass: extensibleObject", f"uid: {name}", "userPassword: pw",
                          *(f"memberOf{option}: cn={cn},dc=test" for option, cn in member_of)])

    entries = [person("shift", ("", "Shift (A)")), person("visitor", ("", "Shift (A)"), ("", "Visitors")),
               person("many", (";range=0-1", "One"), (";range=0-1", "Operators"), (";range=2-2", "Two"), (";range=3-3", "Guests")),
               person("cut", (";range=0-0", "Operators")),
               group("Shift (A)", "uid=shift", "uid=visitor", "cn=Hall"), group("Hall", "cn=Shift (A)"), group("Operators", "cn=Hall"),
               group("Guests", "cn=Visitors")]
    with product(entries) as server, OpenRanges(server.port) as gate, Broker(settings(server, f'server = "127.0.0.1:{gate.port}"')) as b:
        allowed = {name: [t for t in ("line/start", "line/stop") if may_publish(b, name, t)] for name in ("shift", "visitor", "many")}
        nested = {"shift": ["line/start", "line/stop"], "visitor": ["line/start"]} if product is ActiveDirectory else {"shift": [], "visitor": []}
        assert allowed == nested | {"many": ["line/start"]}
        with Client(b.port()) as c:
            assert c.connect("cut", username="cut", password="pw").code >= 0x80    # the rest may have a group that denies
