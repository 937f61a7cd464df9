#!/usr/bin/python3
"""Makes the manual that is installed: the pages of docs/, the settings reference and the changelog.

    build.py pages FOLDER    as Markdown
    build.py site FOLDER     as HTML with search, by MkDocs in strict mode
    build.py index FOLDER    only the search index

docs/index.md gives the order of the pages. A link to a source file becomes the file's path, because the source is not installed.
"""
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
DOCS = ROOT / "docs"
FROM_ELSEWHERE = {ROOT / "conf/reference.md": "reference/settings.md", ROOT / "CHANGELOG.md": "reference/changelog.md"}
NOT_SEARCHED = ("index.md", "internals/", "testing.md", "reference/changelog.md")
CODE_OR_LINK = re.compile(r"^ *```.*?^ *```|(!?)\[((?:[^\[\]]|\[[^\[\]]*\])*)\]\(([^()\s#:]+)(#[^()\s]*)?\)", re.MULTILINE | re.DOTALL)


def installed_names() -> dict[Path, str]:
    return {**{path: path.relative_to(DOCS).as_posix() for path in sorted(DOCS.rglob("*")) if path.is_file()}, **FROM_ELSEWHERE}


def with_installed_links(page: Path, names: dict[Path, str]) -> str:
    def relink(match: re.Match[str]) -> str:
        if match[3] is None:
            return match[0]
        target = (page.parent / match[3]).resolve()
        if target in names:
            return f"{match[1]}[{match[2]}]({os.path.relpath(names[target], os.path.dirname(names[page]) or '.')}{match[4] or ''})"
        path = f"`{target.relative_to(ROOT)}`"
        return path if match[2].startswith("`") else f"{match[2]} ({path} in the source)"

    return CODE_OR_LINK.sub(relink, page.read_text(encoding="utf-8"))


def write_pages(folder: Path) -> None:
    names = installed_names()
    for source, name in names.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        if source.suffix == ".md":
            (folder / name).write_text(with_installed_links(source, names), encoding="utf-8")
        else:
            shutil.copyfile(source, folder / name)


def navigation(index: str) -> list[object]:
    """A part for each second-level heading of the index, with the pages that it links to."""
    parts: list[object] = [{"Contents": "index.md"}]
    for part in index.split("\n## ")[1:]:
        links = re.findall(r"\[([^\]]+)\]\(([^()#]+\.md)\)", part)
        parts.append({part.partition("\n")[0]: [{title: page} for title, page in links]})
    return parts


def with_alarm_anchors(page: str) -> str:
    """The dashboard links to the row of an alarm by its kind."""
    def mark(row: re.Match[str]) -> str:
        return "| " + "".join(f'<span id="{kind}"></span>' for kind in re.findall(r"`(\w+)[^`]*`", row[1])) + row[1] + " |"

    return re.sub(r"^\| (`[^|]*) \|", mark, page, flags=re.MULTILINE)


def plain_text(markdown: str) -> str:
    without_links = re.sub(r"!?\[([^\[\]]*)\]\([^()]*\)", r"\1", markdown)
    return " ".join(re.sub(r"```\w*|`|\*\*|\\|\|?---\||\|(?=\s|$)", "", without_links).split())


def search_entries(name: str, page: str) -> list[dict[str, str]]:
    """An entry for each section, and in a reference for each table row that begins with a name."""
    sections = re.findall(r"^#+ ([^\n]*)\n((?:```.*?```|[^\n]*\n)*?)(?=^#+ |\Z)", page, re.MULTILINE | re.DOTALL)
    row = re.compile(r"^\| (`.*?) \|(.*)", re.MULTILINE)
    entries: list[dict[str, str]] = []
    slugs: list[str] = []
    for heading, body in sections:
        slug = re.sub(r"[-\s]+", "-", re.sub(r"[^\w\s-]", "", plain_text(heading)).strip().lower())    # as MkDocs does
        anchor = f"{slug}_{slugs.count(slug)}" if slug in slugs else slug
        slugs.append(slug)
        parts = [(heading, row.sub("", body)), *row.findall(body)] if name.startswith("reference/") else [(heading, body)]
        entries += [{"location": f"{name.removesuffix('.md')}.html#{anchor}", "page": plain_text(sections[0][0]),
                     "title": plain_text(title), "text": plain_text(text)} for title, text in parts]
    return entries


def write_index(folder: Path) -> None:
    entries = [entry for source, name in installed_names().items() if source.suffix == ".md" and not name.startswith(NOT_SEARCHED)
               for entry in search_entries(name, source.read_text(encoding="utf-8") + "\n")]
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "search_index.json").write_text(json.dumps(entries), encoding="utf-8")


def write_site(folder: Path) -> None:
    with tempfile.TemporaryDirectory() as work:
        pages, settings = Path(work, "pages"), Path(work, "mkdocs.yml")
        write_pages(pages)
        alarms = pages / "reference/alarms.md"
        alarms.write_text(with_alarm_anchors(alarms.read_text(encoding="utf-8")), encoding="utf-8")
        settings.write_text(json.dumps({
            "site_name": "Mainspring", "docs_dir": str(pages), "site_dir": str(folder.resolve()), "use_directory_urls": False,
            "nav": navigation((pages / "index.md").read_text(encoding="utf-8")),
            "theme": {"name": None, "custom_dir": str(Path(__file__).resolve().with_name("theme"))}, "plugins": [],
            "markdown_extensions": [{"toc": {"permalink": "#"}}]}))
        done = subprocess.run([sys.executable, "-m", "mkdocs", "build", "--strict", "-f", str(settings)], capture_output=True, text=True)
        if done.returncode != 0:
            sys.exit(done.stdout + done.stderr)
    write_index(folder)


if __name__ == "__main__":
    WRITERS = {"pages": write_pages, "site": write_site, "index": write_index}
    if len(sys.argv) != 3 or sys.argv[1] not in WRITERS:
        sys.exit(__doc__)
    WRITERS[sys.argv[1]](Path(sys.argv[2]))
