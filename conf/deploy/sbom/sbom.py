"""Writes ARTEFACT.cdx.json, a CycloneDX bill of materials, and prints the components that have a pending Debian update."""
import argparse
import hashlib
import json
import re
import subprocess
import sys
import tarfile
from collections import defaultdict
from datetime import datetime, timezone
from pathlib import Path
from typing import Iterator
from urllib.parse import quote

from components import Component, components_of_image, components_of_program, paragraphs, source_of

LICENSE = Path(__file__).resolve().parents[3] / "LICENSE"
COMMON_LICENSES = Path("/usr/share/common-licenses")


def package_url(component: Component) -> str:
    name = f"{quote(component.name)}@{quote(component.version, safe=':')}"
    return f"pkg:generic/{name}" if component.is_pinned else f"pkg:deb/debian/{name}?arch=source"


def bill_of_materials(artefact: Path, kind: str, version: str, components: list[Component]) -> dict[str, object]:
    by_url = defaultdict(list)
    for component in components:
        by_url[package_url(component)].append(component)
    with artefact.open("rb") as file:
        checksum = hashlib.file_digest(file, "sha256").hexdigest()
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {
            "timestamp": datetime.now(timezone.utc).isoformat(timespec="seconds"),
            "component": {"type": kind, "bom-ref": artefact.name, "name": artefact.name, "version": version,
                          "hashes": [{"alg": "SHA-256", "content": checksum}]},
        },
        "components": [{"type": "library", "bom-ref": url, "name": uses[0].name, "version": uses[0].version, "purl": url,
                        "properties": [{"name": "mainspring:inclusion", "value": use.inclusion} for use in uses]}
                       for url, uses in by_url.items()],
        "dependencies": [{"ref": artefact.name, "dependsOn": list(by_url)}],
    }


def licence_notices(components: list[Component]) -> str:
    """Debian's copyright files only refer to the common licences, so their texts are appended."""
    sections = {"Mainspring": LICENSE.read_text()}
    for component in components:
        assert component.copyright, "only the packages of an image have no copyright file"
        origin = "" if component.is_pinned else " (Debian source package)"
        sections[f"{component.name} {component.version}{origin}"] = component.copyright.read_text(errors="replace")
    cited = set(re.findall(r"common-licenses/([\w.-]*\w)", "".join(sections.values())))
    sections |= {str(file): file.read_text() for file in sorted(COMMON_LICENSES.iterdir()) if file.name in cited}
    return "\n".join(f"==== {title}\n\n{text}" for title, text in sections.items())


def is_newer(version: str, than: str) -> bool:
    return version != than and subprocess.run(["dpkg", "--compare-versions", version, "gt", than], check=False).returncode == 0


def pending_updates(components: list[Component], package_list: Path) -> Iterator[str]:
    offered = defaultdict(set)
    for name, version in map(source_of, paragraphs(package_list.read_text())):
        if "~bpo" not in version:    # a backport is not an update
            offered[name].add(version)
    for name, version in sorted({(c.name, c.version) for c in components if not c.is_pinned}):
        newest = version
        for candidate in offered[name]:
            if is_newer(candidate, newest):
                newest = candidate
        if not offered[name]:
            yield f"{name} {version}: unknown, because Debian's package list does not have it"
        elif newest != version:
            yield f"{name} {version}: Debian offers {newest}"


def describe_artefact(options: argparse.Namespace) -> None:
    found = {component for program in options.programs for component in components_of_program(program)}
    if options.image:    # its shared libraries are its own, not the build machine's
        found = {c for c in found if c.inclusion != "dynamic"} | components_of_image(options.artefact)
    components = sorted(found)
    bill = bill_of_materials(options.artefact, "container" if options.image else "application", options.version, components)
    Path(f"{options.artefact}.cdx.json").write_text(json.dumps(bill, indent=2) + "\n")
    if options.notices:
        Path(f"{options.artefact}.notices.txt").write_text(licence_notices(components))
    if options.offered:
        for update in pending_updates(components, options.offered):
            print(f"{options.artefact.name}: {update}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("artefact", type=Path)
    parser.add_argument("--version", required=True)
    parser.add_argument("--programs", type=Path, nargs="+", default=[], help="the artefact's programs, each beside its linker map")
    parser.add_argument("--offered", type=Path, help="the output of apt-cache dumpavail, to find updates in")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--image", action="store_true", help="the artefact is a docker-archive")
    kind.add_argument("--notices", action="store_true", help="also write ARTEFACT.notices.txt")
    options = parser.parse_args()
    try:
        describe_artefact(options)
    except (OSError, ValueError, subprocess.CalledProcessError, tarfile.TarError) as error:
        sys.exit(f"sbom: {options.artefact}: {error}")


if __name__ == "__main__":
    main()
