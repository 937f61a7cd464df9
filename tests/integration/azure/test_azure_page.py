"""The configurations of docs/azure.md pass `mainspring check`, with every host replaced by a loopback address."""
import re

from support.nodes import ctl
from support.nodes.broker import ROOT

OVERRIDES = """
profile = legacy
azure_key_vault.endpoint = "https://127.0.0.1:1"
connectors.pagerduty.oncall.endpoint = "https://127.0.0.1:1"
"""


def test_the_examples_have_no_error_and_no_unknown_key(tmp_path, monkeypatch):
    for name in ("AZURE_TENANT_ID", "AZURE_CLIENT_ID", "AZURE_FEDERATED_TOKEN_FILE"):
        monkeypatch.setenv(name, "injected")
    monkeypatch.setenv("AZURE_AUTHORITY_HOST", "https://127.0.0.1:1")
    blocks = re.findall(r"```hocon\n((?:connectors|azure_key_vault).*?)```", (ROOT / "docs/azure.md").read_text(), re.S)
    assert len(blocks) >= 4
    (tmp_path / "azure.conf").write_text(re.sub(r"[\w.-]+\.(?:windows\.net|azure\.com)", "127.0.0.1:1", "\n".join(blocks)) + OVERRIDES)
    done = ctl.run("check", "-c", tmp_path / "azure.conf", "--data", tmp_path / "data")
    findings = [line for line in done.stdout.splitlines() if line.startswith(("error", "warning")) and "azure.conf" in line]
    assert done.returncode == 0 and findings == [], done.stdout
