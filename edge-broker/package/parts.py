"""Lists all parts of the static programs and the images, with their licences.

parts.py licences                the texts of all licences, each with its parts
parts.py client-licences         the same for the C library of firmware-client
parts.py bom VERSION PROGRAM...  a bill of materials in CycloneDX 1.6
"""

import json
import os
import re
import subprocess
import sys
import tomllib
import uuid
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import quote

PACKAGE = Path(__file__).resolve().parent
PROJECT = PACKAGE.parent.parent
TRIPLES = [
    "x86_64-unknown-linux-musl",
    "aarch64-unknown-linux-musl",
    "armv7-unknown-linux-musleabihf",
    "arm-unknown-linux-musleabihf",
]
# The arguments by which `cargo tree` finds the crates of the program, and those of the C library.
PROGRAM = ["--package=edge-broker", *(f"--target={triple}" for triple in TRIPLES)]
CLIENT = [
    "--package=firmware-client",
    "--features=flash,seal",
    "--target=thumbv6m-none-eabi",
    "--target=riscv32imc-unknown-none-elf",
]
LICENCE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)
# The data of a crate's tests, and the GPL that zstd offers beside the BSD licence that we take.
NOT_OURS = ("tests/", "zstd/COPYING")
UPLOT = PROJECT / "edge-broker/admin/page/uplot"

Json = dict[str, Any]


@dataclass
class Part:
    """A crate, a library in another language, or data."""

    name: str
    version: str
    licence: str
    texts: list[str]
    purl: str = ""
    sha256: str = ""
    description: str = ""
    kind: str = "library"
    needs: set[str] = field(default_factory=set)

    @property
    def title(self) -> str:
        """Its name and version, by which the other parts refer to it."""
        return f"{self.name} {self.version}".strip()


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace").strip("\n")


def output(*command: str) -> str:
    done = subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"package/parts.py: {' '.join(command[:2])} failed")
    return done.stdout


def linked_crates(product: list[str]) -> dict[str, set[str]]:
    """The crates in a product, each with those that it needs.

    `cargo metadata` would add what only the tests and the compiler's macros use.
    """
    tree = output(
        *("cargo", "tree", "--quiet", "--locked", "--prefix=depth", "--edges=normal,no-proc-macro"),
        *product,
    )
    needs: dict[str, set[str]] = {}
    path: list[str] = []
    for depth, name, version in re.findall(r"^(\d+)(\S+) v(\S+)", tree, re.MULTILINE):
        path[int(depth) :] = [f"{name} {version}"]
        needs.setdefault(path[-1], set())
        if len(path) > 1:
            needs[path[-2]].add(path[-1])
    return needs


def licence_texts(package: Json, licence: str) -> list[str]:
    """The licences that a crate carries, also those of the C code in its folders."""
    if package["source"] is None:
        return [read(PROJECT / "LICENSE-MIT"), read(PROJECT / "LICENSE-APACHE")]
    folder = Path(package["manifest_path"]).parent
    files = [
        file
        for file in sorted(folder.rglob("*"))
        if LICENCE_FILE.match(file.name) and file.is_file() and file.suffix != ".rs"
        if not str(file.relative_to(folder)).startswith(NOT_OURS)
    ]
    if files:
        return [read(file) for file in files]
    # Apache's licence names no holder, so the text is the same for everybody.
    if "Apache-2.0" in licence.split(" OR "):
        return [read(PROJECT / "LICENSE-APACHE")]
    sys.exit(f"package/parts.py: {folder} has no text of its licence '{licence}'; add it here")


def c_library(package: Json) -> Part | None:
    """The C library that a crate brings along. Scanners know it by a name of its own."""
    folder = Path(package["manifest_path"]).parent
    if package["links"] is None:
        return None
    if package["name"] == "zstd-sys":
        version = package["version"].partition("+zstd.")[2]
        return Part("libzstd", version, "BSD-3-Clause", [read(folder / "zstd/LICENSE")])
    if package["name"] == "libmimalloc-sys":
        source = folder / "c_src/mimalloc/v3"
        header = read(source / "include/mimalloc.h")
        digits = re.findall(r"#define MI_MALLOC_VERSION (\d+)(\d\d)(\d\d)", header)[0]
        version = ".".join(str(int(number)) for number in digits)
        return Part("libmimalloc", version, "MIT", [read(source / "LICENSE")])
    if package["name"] == "ring":
        text = read(folder / "LICENSE-BoringSSL")
        return Part("BoringSSL", "", "Apache-2.0", [text], description="the code that ring took")
    sys.exit(f"package/parts.py: {folder} links to {package['links']}; name that library here")


def crates(product: list[str]) -> list[Part]:
    """The crates and their C libraries. The product itself is the first."""
    needs = linked_crates(product)
    platforms = (f"--filter-platform={triple}" for triple in TRIPLES)
    metadata = output("cargo", "metadata", "--quiet", "--locked", "--format-version=1", *platforms)
    packages = {f"{it['name']} {it['version']}": it for it in json.loads(metadata)["packages"]}
    locked = tomllib.loads(read(PROJECT / "Cargo.lock"))["package"]
    sums = {f"{it['name']} {it['version']}": it.get("checksum", "") for it in locked}
    parts = []
    for title, needed in needs.items():
        package = packages[title]
        licence = re.sub(r"\s*/\s*", " OR ", package["license"] or "")
        part = Part(package["name"], package["version"], licence, licence_texts(package, licence))
        part.sha256, part.needs = sums[title], needed
        # Our own packages are in no registry, where their names may be somebody else's.
        if package["source"] is not None:
            part.purl = f"pkg:cargo/{part.name}@{quote(part.version)}"
        parts.append(part)
        if library := c_library(package):
            part.needs.add(library.title)
            parts.append(library)
    return parts


def uplot() -> Part:
    version = re.findall(r"\(v([\d.]+)\)", read(UPLOT / "uPlot.iife.min.js"))[0]
    part = Part("uPlot", version, "MIT", [read(UPLOT / "LICENSE")], f"pkg:npm/uplot@{version}")
    part.description = "the charts of the dashboard"
    return part


def root_certificates() -> Part:
    version = output("dpkg-query", "--show", "--showformat=${Version}", "ca-certificates")
    text = read(Path("/usr/share/common-licenses/MPL-2.0"))
    purl = f"pkg:deb/debian/ca-certificates@{quote(version)}"
    part = Part("ca-certificates", version, "MPL-2.0", [text], purl, kind="data")
    part.description = "Mozilla's root certificates, in the images only"
    return part


def time_zones() -> Part:
    version = output("dpkg-query", "--show", "--showformat=${Version}", "tzdata")
    text = "The time zone database of IANA is in the public domain."
    purl = f"pkg:deb/debian/tzdata@{quote(version)}"
    part = Part("tzdata", version, "LicenseRef-public-domain", [text], purl, kind="data")
    part.description = "the time zones, in the images only"
    return part


def runtime(programs: list[Path]) -> list[Part]:
    """The libraries that the compilers add. Each program names the rustc that made it."""
    named = (re.findall(rb"rustc version (\d[\d.]+)", file.read_bytes()) for file in programs)
    versions = sorted({version.decode() for found in named for version in found})
    apache = [read(PROJECT / "LICENSE-APACHE")]
    about = "Rust's standard library with the crates in it"
    parts = [
        Part("rust-std", version, "MIT OR Apache-2.0", apache, description=about)
        for version in versions or [""]
    ]
    for name, licence, texts, about in [
        ("libunwind", "Apache-2.0 WITH LLVM-exception", apache, "LLVM's unwinder"),
        ("musl", "MIT", [read(PACKAGE / "licences/musl.txt")], "the C library"),
        ("zig", "MIT", [read(PACKAGE / "licences/zig.txt")], "its runtime, where zig links"),
    ]:
        parts.append(Part(name, "", licence, texts, description=about))
    return parts


def all_parts(programs: list[Path]) -> list[Part]:
    """The program, and then all its parts by name."""
    program, *parts = crates(PROGRAM)
    others = [uplot(), root_certificates(), time_zones(), *runtime(programs)]
    program.needs.update(part.title for part in others)
    return [program, *sorted(parts + others, key=lambda part: part.title.lower())]


def client_parts() -> list[Part]:
    """The C library of firmware-client, and then all its parts by name."""
    client, *parts = crates(CLIENT)
    apache = [read(PROJECT / "LICENSE-APACHE")]
    parts.append(Part("rust-core", "", "MIT OR Apache-2.0", apache))
    licence = "MIT AND Apache-2.0 WITH LLVM-exception"
    parts.append(Part("compiler_builtins", "", licence, apache))
    return [client, *sorted(parts, key=lambda part: part.title.lower())]


def licences(parts: list[Part]) -> str:
    """A list of the parts, and then each text once, below the parts that have it."""
    lines = [f"{parts[0].name} is under the licence {parts[0].licence}. It has these parts:", ""]
    texts: dict[str, tuple[str, list[str]]] = {}
    for part in parts:
        about = f" ({part.description})" if part.description else ""
        lines.append(f"  {part.title}{about}: {part.licence}")
        for text in part.texts:
            _, titles = texts.setdefault(" ".join(text.split()), (text, []))
            if part.title not in titles:
                titles.append(part.title)
    for text, titles in texts.values():
        lines += ["", "=" * 80, *titles, "-" * 80, text]
    return "\n".join(lines)


def component(part: Part) -> Json:
    fields = {
        "type": part.kind,
        "bom-ref": part.title,
        "name": part.name,
        "version": part.version,
        "description": part.description,
        "licenses": part.licence and [{"expression": part.licence}],
        "purl": part.purl,
        "hashes": part.sha256 and [{"alg": "SHA-256", "content": part.sha256}],
    }
    return {key: value for key, value in fields.items() if value}


def bom(parts: list[Part], version: str) -> str:
    made = datetime.fromtimestamp(int(os.environ["SOURCE_DATE_EPOCH"]), UTC)
    program = component(parts[0]) | {"type": "application", "version": version}
    content = {
        "metadata": {"timestamp": made.isoformat(), "component": program},
        "components": [component(part) for part in parts[1:]],
        "dependencies": [{"ref": it.title, "dependsOn": sorted(it.needs)} for it in parts],
    }
    # The serial number follows from the content, so that a second build has the same.
    serial = uuid.uuid5(uuid.NAMESPACE_OID, json.dumps(content)).urn
    head = {"bomFormat": "CycloneDX", "specVersion": "1.6", "serialNumber": serial, "version": 1}
    return json.dumps(head | content, indent=2)


def main() -> None:
    match sys.argv[1:]:
        case ["licences"]:
            print(licences(all_parts([])))
        case ["client-licences"]:
            print(licences(client_parts()))
        case ["bom", version, *programs]:
            print(bom(all_parts([Path(program) for program in programs]), version))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
