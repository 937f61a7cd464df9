"""The REST API of each EMQX release, as far as `mainspring migrate` can tell them apart.

A `Release` stands in front of the broker that plays EMQX. It passes requests on, and gives the answers the form of that release.
"""
import base64
import hashlib
import json
import re
import threading
from dataclasses import dataclass, replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from support.emqx import archives
from support.nodes.api import Api, quoted

KEY, SECRET = "0123456789abcdef", "secret-of-the-script"


@dataclass(frozen=True)
class Form:
    version: str
    lists_messages: bool = True    # /clients/ID/mqueue_messages and inflight_messages
    retained_table: str = "full"    # in an export: "full", "empty" or "missing"
    selects_tables: bool = True    # an export has only the table sets that are asked for
    exports_logins: bool = True    # an API key may export API keys and dashboard users
    has_ssrf: bool = False
    names_namespaces: bool = False


FORMS = {form.version: form for form in (
    Form("5.5.1", lists_messages=False, retained_table="missing", selects_tables=False),
    Form("5.6.1", retained_table="empty", selects_tables=False),    # and 5.7.0, with the default storage_type = ram
    Form("5.7.2", selects_tables=False),
    Form("5.8.9"),
    Form("5.10.4", exports_logins=False),    # and 5.8.11 and 5.9.3
    Form("6.0.3", exports_logins=False, has_ssrf=True),
    Form("6.2.2", exports_logins=False, has_ssrf=True, names_namespaces=True),    # and 6.1.4
)}


def hashed(secret: str) -> bytes:
    return b"salt" + hashlib.sha256(b"salt" + secret.encode()).digest()


class Release:
    """`replies` maps the start of a path to the status and body that replace its answer. `edits` maps a path to a function of its JSON."""

    def __init__(self, version: str, api: Api, folder: Path) -> None:
        self.form, self.api, self.file = FORMS[version], api, folder / "emqx-export.tar.gz"
        self.replies: dict[str, tuple[int, Any]] = {}
        self.edits: dict[str, Any] = {}
        release = self

        class Handler(BaseHTTPRequestHandler):
            def serve(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                status, answer = release.answer(self.command, self.path.removeprefix("/api/v5"), body)
                data = answer if isinstance(answer, bytes) else json.dumps(answer).encode()
                self.send_response(status)
                self.send_header("Content-Length", str(len(data)))
                self.end_headers()
                self.wfile.write(data)

            do_GET = do_PUT = do_POST = do_DELETE = serve

            def log_message(self, *_: Any) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_port}"

    def __enter__(self) -> "Release":
        threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: Any) -> None:
        self.server.shutdown()
        self.server.server_close()

    def settings(self) -> dict[str, Any]:
        """With the defaults that EMQX fills in."""
        settings = self.api.request("GET", "/configs", headers={"Accept": "application/json"}).json
        engine = {"rules": settings["rule_engine"].get("rules", {}), "ignore_sys_message": True, "jq_function_default_timeout": "10s"}
        if self.form.has_ssrf:
            engine |= {"limit_selects_in_namespace": True, "ssrf": {"enable": False, "allow_cidrs": [], "deny_cidrs": ["127.0.0.0/8"], "deny_hosts": []}}
        for source in settings.get("sources", {}).get("mqtt", {}).values():
            source["resource_opts"] = {"health_check_interval": "15s", "resume_interval": "15s"}
            if self.form.has_ssrf:
                source["resource_opts"] |= {"health_check_interval_jitter": "0ms", "health_check_timeout": "60s"}
                source["parameters"] |= {"no_local": False, "retain_as_published": True}
                source |= {"created_at": 1767225600000, "last_modified_at": 1767225600000}
        return settings | {"rule_engine": engine}

    def retained_rows(self) -> list[Any]:
        topics = [row["topic"] for row in self.api.get("/mqtt/retainer/messages").json["data"] if not row["topic"].startswith("$")]
        return [archives.retained(topic.encode(), base64.b64decode(self.api.get(f"/mqtt/retainer/message/{quoted(topic)}").json["payload"]))
                for topic in topics]

    def export(self, request: dict[str, Any], form: Form) -> str:
        request = request if form.selects_tables else {}
        sets: dict[str, dict[str, Any]] = {"banned": {"emqx_banned": []}, "builtin_authn": {"emqx_authn_mnesia": []}, "builtin_authz": {"emqx_acl": []}}
        if form.exports_logins:
            sets["api_keys"] = {"emqx_app": [(b"script", KEY.encode(), hashed(SECRET), True, {"desc": b"", "role": b"administrator"}, "infinity", 1767225600)]}
            sets["dashboard_users"] = {"emqx_admin": [(b"operator", hashed("Operator-pw-1"), b"", b"administrator", [])]}
        if form.retained_table != "missing":
            sets["builtin_retainer"] = {"emqx_retainer_message": self.retained_rows() if form.retained_table == "full" else []}
        tables = {table: rows for name in request.get("table_sets", sets) for table, rows in sets.get(name, {}).items()}
        roots = request.get("root_keys", ("connectors", "actions", "sources", "rule_engine"))
        settings = {root: value for root, value in self.settings().items() if root in roots}
        return archives.write(self.file, json.dumps(settings), version=form.version, **tables)

    def ctl_data_export(self) -> str:
        return self.export({}, replace(self.form, exports_logins=True))

    def answer(self, method: str, url: str, body: bytes) -> tuple[int, Any]:
        path = url.partition("?")[0]
        for start, reply in self.replies.items():
            if url.startswith(start):
                return reply
        if re.search(r"/(mqueue|inflight)_messages$", path) and not self.form.lists_messages:
            return 404, b"<html>404</html>"
        if path == "/data/export":
            self.export(json.loads(body), self.form)
            return 200, {"filename": self.file.name, "node": "emqx@127.0.0.1"}
        if path.startswith("/data/files/"):
            return (200, self.file.read_bytes()) if method == "GET" else (204, b"")
        if path == "/configs":
            return 200, self.edits.get(path, lambda same: same)(self.settings())
        passed = self.api.request(method, url, body or None, {"Content-Type": "application/json"})
        if method != "GET" or passed.status != 200:
            return passed.status, passed.text.encode()
        answer = passed.json
        if path == "/nodes":
            answer[0]["version"] = self.form.version
        if path == "/banned":
            del answer["meta"]["hasnext"]
        if path in ("/rules", "/actions", "/sources") and self.form.names_namespaces:
            for row in answer["data"] if path == "/rules" else answer:
                row["namespace"] = None
        return 200, self.edits.get(path, lambda same: same)(answer)
