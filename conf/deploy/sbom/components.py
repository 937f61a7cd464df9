"""Finds the third-party components of a built program or image, as Debian source packages."""
import json
import re
import subprocess
import tarfile
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import IO, Iterator

Fields = dict[str, str]


@dataclass(frozen=True, order=True)
class Component:
    name: str
    version: str
    inclusion: str    # static, embedded, dynamic or installed
    is_pinned: bool = False    # not taken from a Debian release
    copyright: Path | None = field(default=None, compare=False)


def output(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True)


def paragraphs(text: str) -> Iterator[Fields]:
    """Reads Debian's control format."""
    for paragraph in text.split("\n\n"):
        fields = dict(re.findall(r"\n(Package|Version|Source|Status|Built-Using): (.*)", "\n" + paragraph))
        if "Version" in fields:
            yield fields


def source_of(package: Fields) -> tuple[str, str]:
    name, _, version = package.get("Source", package["Package"]).partition(" ")
    return name, version.strip("()") or package["Version"]


def component_of_package(control: str, inclusion: str, root: Path = Path("/")) -> Component:
    package = next(paragraphs(control))
    name, version = source_of(package)
    if package["Package"].endswith("-cross"):    # a cross compiler's runtime library repackages another source
        name = "glibc" if package["Package"].startswith("libc6") else name.removesuffix("-cross")
        version = dict(re.findall(r"(\S+) \(= (\S+)\)", package["Built-Using"]))[name]
    # An unpacked package can link to the notice of a package that is not unpacked. The cross glibc has only that of its packaging.
    notice = Path("usr/share/doc", "libc6-dev" if name == "glibc" else package["Package"], "copyright")
    return Component(name, version, inclusion, copyright=root / notice if (root / notice).exists() else "/" / notice)


def installed_components(files: set[Path], inclusion: str) -> set[Component]:
    if not files:
        return set()
    # dpkg knows some files of /usr/lib by their name in /lib, so one of the two searches for each file fails.
    spellings = {name: file for file in files for name in (str(file), str(file).removeprefix("/usr"))}
    found = subprocess.run(["dpkg-query", "--search", *spellings], capture_output=True, text=True, check=False).stdout
    owners = {spellings[name]: package for package, name in re.findall(r"^([^\s,]+)(?:, \S+)*: (/.*)", found, re.MULTILINE)}
    if unknown := files - owners.keys():
        raise ValueError(f"no Debian package owns {min(unknown)}, so its version and licence are unknown")
    controls = output("dpkg-query", "--status", *sorted(set(owners.values())))
    return {component_of_package(control, inclusion) for control in controls.strip().split("\n\n")}


@cache
def unpacked_files(libraries: Path) -> dict[Path, Path]:
    """Maps each file that edge/libraries.sh has unpacked for a cross build to its .deb."""
    return {libraries / line.split()[5]: deb for deb in libraries.glob("work/*.deb")
            for line in output("dpkg-deb", "--contents", deb).splitlines()}


def prepared_component(file: Path, libraries: Path) -> Component | None:
    """The origin of a file that a script of conf/deploy has built, unpacked or downloaded."""
    if file.parent == libraries / "usr/lib":
        source = {"libcurl.a": "curl", "libwebsockets.a": "libwebsockets", "libwebsockets-uv.a": "libwebsockets"}.get(file.name)
        if source:
            debian = libraries / "work" / source / "debian"
            version = (debian / "changelog").read_text().split(maxsplit=2)[1].strip("()")
            return Component(source, version, "static", copyright=debian / "copyright")
    if deb := unpacked_files(libraries).get(file):
        return component_of_package(output("dpkg-deb", "--field", deb), "static", libraries)
    notice = {"libraft.a": file.parent / "copyright", "libopen62541.a": file.parent.parent / "copyright"}.get(file.name)
    if notice and notice.exists() and (named := re.match(r"This program contains .*?(\S+) (\S+), unchanged", notice.read_text())):
        return Component(named[1], named[2], "static", is_pinned=True, copyright=notice)
    return None


def compiler_component(file: Path) -> Component | None:
    """Debian does not have the GCC that compiles the programs, so no package owns its start-up code and its libgcc."""
    if file.parent != Path(output("gcc", "-print-libgcc-file-name").strip()).resolve().parent:
        return None
    return Component("gcc", output("gcc", "-dumpfullversion").strip(), "static", is_pinned=True, copyright=Path(__file__).with_name("copyright.gcc"))


def static_components(build: Path, linker_map: str) -> set[Component]:
    """The map starts a line with ARCHIVE(MEMBER) for each member that was needed. Start-up code comes as single objects."""
    names = re.findall(r"^(/.*?\.a|\S+?\.a)\(", linker_map, re.MULTILINE) + re.findall(r"^LOAD (/.*\.o)$", linker_map, re.MULTILINE)
    files = {(build / name).resolve() for name in set(names) if not name.startswith("libms_")}
    prepared = {file: component for file in files if (component := prepared_component(file, build / "libraries") or compiler_component(file))}
    return set(prepared.values()) | installed_components(files - prepared.keys(), "static")


def embedded_components(build: Path, linker_map: str) -> set[Component]:
    if "libms_broker_admin.a(assets.c.o)" not in linker_map:
        return set()
    found = dict(re.findall(r"^(\w+):\w*PATH=(/.*)", (build / "CMakeCache.txt").read_text(), re.MULTILINE))
    libraries = [("CODEMIRROR_DIR", "CODEMIRROR_LICENSE"), ("CHART_JS", "CHART_JS_LICENSE"), ("QRCODE_JS", "QRCODE_JS_LICENSE")]
    return installed_components({Path(found[code]) for code, licence in libraries if code in found and licence in found}, "embedded")


def dynamic_components(program: Path) -> set[Component]:
    needed = re.findall(r"\(NEEDED\).*\[(.*)\]", output("readelf", "--dynamic", program))
    if not needed:
        return set()
    loaded = {Path(path).name: Path(path) for path in re.findall(r"(/.*) \(0x", output("ldd", program))}
    return installed_components({loaded.get(name, Path(name)).resolve() for name in needed}, "dynamic")


def components_of_program(program: Path) -> set[Component]:
    build = program.resolve().parent
    linker_map = Path(f"{program}.map").read_text()
    if "\nLOAD " not in linker_map:
        raise ValueError(f"{program}.map is not a map of GNU ld")
    return static_components(build, linker_map) | embedded_components(build, linker_map) | dynamic_components(program)


def open_member(archive: tarfile.TarFile, name: str) -> IO[bytes]:
    member = archive.extractfile(name)
    assert member, f"{name} is not a file"
    return member


def package_database(image: Path) -> str:
    """dpkg's status file, from the topmost layer of a docker-archive that has one."""
    with tarfile.open(image) as archive:
        for layer_name in reversed(json.load(open_member(archive, "manifest.json"))[0]["Layers"]):
            with tarfile.open(fileobj=open_member(archive, layer_name)) as layer:
                for name in layer.getnames():
                    if name.lstrip("./") == "var/lib/dpkg/status":
                        return open_member(layer, name).read().decode()
    raise ValueError(f"no layer of {image} has a package database")


def components_of_image(image: Path) -> set[Component]:
    return {Component(*source_of(package), "installed") for package in paragraphs(package_database(image))
            if package["Status"].endswith(" installed") and not package["Package"].startswith("mainspring")}
