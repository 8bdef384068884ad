"""Writes the static site: ``index.html``, and everything that it loads under ``raftkv-site/``."""

import base64
import gzip
import hashlib
import json
import logging
import posixpath
import re
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from html import escape, unescape
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

import raftkv
from raftkv import viewer
from raftkv.classroom.exercise import Lesson
from raftkv.classroom.grading.wheel import WHEEL_NAME, build_wheel
from raftkv.classroom.lecture import LECTURES, record_lecture
from raftkv.classroom.site.chapter import CHAPTERS_DIRECTORY, Chapter, read_chapters
from raftkv.classroom.site.cores import CORES
from raftkv.classroom.site.packages import Package, cache_directory, fetch, pinned
from raftkv.classroom.site.playground import core_check
from raftkv.classroom.site.program_recording import split_off
from raftkv.classroom.site.recording import (
    MARKDOWN,
    record_chapters,
    record_demonstration,
    record_first_attempts,
    record_trace,
)
from raftkv.classroom.site.runtime import decoder_archive, decoder_licenses, runtime_files
from raftkv.errors import ConfigError
from raftkv.lab.invariants.rules import RULES
from raftkv.lab.outputs import write_generated
from raftkv.viewer.frame import csp_hash, substitute

ASSETS = "raftkv-site"
"""The subdirectory with all of the site's files except ``index.html``."""

PAGE_DIRECTORY = Path(__file__).with_name("page")

STUB_COMMANDS = re.compile(r" Run ``raftkv learn check .*? for help\.")
"""The sentence in each stub that names commands, for which the page has buttons."""

ABOUT_THE_FILE = re.compile(r"^## What to write\n.*?(?=^## |\Z)|Your file contains[^.]*\.", re.M | re.S)

PICTURE = re.compile(r'(?<=<img src=\\")[^"]*(?=\\")')
"""The address of a picture in HTML that has been encoded as JSON."""

MANUAL_LINK = re.compile(r'<a href=\\"#(?P<page>drills|recipes)\\"[^>]*>(?P<text>.*?)</a>')
"""A link to a page of the manual, in HTML that has been encoded as JSON."""

PICTURE_SUFFIXES = (".png", ".jpg", ".jpeg", ".gif", ".svg", ".webp", ".avif")
"""No other file is published as a picture."""

_markdown = MARKDOWN.render


def write_site(
    directory: Path,
    lessons: Sequence[Lesson],
    *,
    solutions: bool,
    chapters: Path = CHAPTERS_DIRECTORY,
    wheel: bool = False,
) -> int:
    """Write the site with these exercises and a directory's chapters. Return its size in bytes.

    Raises ConfigError.
    """
    try:
        if directory.exists() and not directory.is_dir():
            raise ConfigError(f"{directory} is not a directory")
        files = site_files(
            lessons, read_chapters(chapters), solutions=solutions, pictures=chapters, wheel=wheel
        )
        write_generated(directory, "index.html", files)
    except OSError as error:
        raise ConfigError(f"cannot write the site: {error.filename}: {error.strerror}") from error
    return sum(map(len, files.values()))


def site_files(
    lessons: Sequence[Lesson],
    chapters: Sequence[Chapter],
    *,
    solutions: bool,
    manual: str = "",
    pictures: Path = CHAPTERS_DIRECTORY,
    wheel: bool = False,
) -> dict[str, bytes]:
    """Return the site's files by path. If ``manual`` is a URL, the page links to it.

    ``pictures`` is the directory to which the addresses of the chapters' pictures are relative. With
    ``wheel``, the site offers raftkv itself for installation, which has all solutions.
    """
    course = _course(lessons, chapters, solutions=solutions)
    if not manual:
        course["chapters"] = _without_manual_links(course["chapters"])
    packages = pinned()
    cache = cache_directory()
    fetch(packages, cache)
    contents = {package: package.files(cache) for package in packages}
    editor = [package for package in packages if package.module != "-"]  # "-" marks a package with no module
    pyodide = next(files for package, files in contents.items() if package.name == "pyodide")

    runtime = runtime_files(pyodide, lessons, cache)
    # ``assets`` collects the files under ASSETS, and ``course`` tells the page where to download them.
    course["chapters"], assets = with_pictures(course["chapters"], pictures)
    decoder = base64.b64encode(decoder_archive()).decode()
    for name, value in (("programs", split_off(course["chapters"])), ("decoder", decoder)):
        path, compressed = _download(f"{name}.json", json.dumps(value, separators=(",", ":")).encode())
        assets[path], course[name] = compressed, path
    course["downloads"] = {}
    for name, data in runtime.items():
        path, compressed = _download(name, data)
        assets[path] = compressed
        course["downloads"][name] = {"path": path, "size": len(compressed)}

    if wheel:
        assets[WHEEL_NAME] = build_wheel()
    course["wheel"] = WHEEL_NAME if wheel else ""
    for page in ("drills", "recipes"):
        course[page] = posixpath.join(posixpath.dirname(manual), f"{page}.html") if manual else ""

    assets |= {file.name: file.read_bytes() for file in PAGE_DIRECTORY.iterdir() if file.name != "index.html"}
    assets |= {f"editor/{package.stem}.js": contents[package][package.module] for package in editor}
    texts = {
        "viewer.js": viewer.joined(viewer.CLUSTER_SCRIPTS),
        "viewer.css": viewer.joined(viewer.STYLES),
        "licenses.txt": _licenses(contents),
        "scenarios/player.js": viewer.joined(viewer.SCRIPTS),
    }
    assets |= {name: text.encode() for name, text in texts.items()}
    course["version"] = version = _version(course, assets)
    assets["course.bin"] = gzip.compress(json.dumps(course, separators=(",", ":")).encode(), mtime=0)
    assets |= {f"scenarios/{name}.html": _scenario_page(name, version).encode() for name in LECTURES}
    files = {"index.html": _index(editor, manual, version)}
    for name, data in assets.items():
        files[f"{ASSETS}/{name}"] = data
    return files


def _course(lessons: Sequence[Lesson], chapters: Sequence[Chapter], *, solutions: bool) -> dict[str, Any]:
    """Return everything that the page shows before Python has loaded."""
    recorded = record_chapters(chapters)
    if attempts := record_first_attempts(chapters):
        recorded[0]["screens"][0]["task"]["attempts"] = attempts
    return {
        "chapters": recorded,
        "demonstration": record_demonstration(chapters),
        "exercises": [_exercise(lesson, solutions=solutions) for lesson in lessons],
        "scenarios": {name: _scenario(name) for name in LECTURES},
        "cores": {
            name: {"title": core.title, "isFlawed": bool(core.correct)} for name, core in CORES.items()
        },
        "invariants": [{"name": rule.name, "text": rule.text, "source": rule.citation} for rule in RULES],
    }


def with_pictures(chapters: object, directory: Path) -> tuple[Any, dict[str, bytes]]:
    """Return recorded chapters that point at copies of their pictures, and those copies by path."""
    copies = {}

    def copy(found: re.Match[str]) -> str:
        address = urlsplit(unescape(found[0]))
        file = directory / unquote(address.path).replace("\\", "/")
        if address.scheme == "data":
            return found[0]
        if address.netloc or file.suffix.lower() not in PICTURE_SUFFIXES or not file.is_file():
            # Not an error, because a teacher may put the picture beside index.html by hand.
            logging.getLogger(__name__).warning(
                "the picture %.200s is not copied; put it into %s, as one of: %s",
                unquote(found[0]),
                directory,
                " ".join(PICTURE_SUFFIXES),
            )
            return found[0]
        data = file.read_bytes()
        path = f"pictures/{hashlib.sha256(data).hexdigest()[:12]}{file.suffix.lower()}"
        copies[path] = data
        return f"{ASSETS}/{path}"

    return json.loads(PICTURE.sub(copy, json.dumps(chapters))), copies


def _without_manual_links(chapters: object) -> Any:
    """Return recorded chapters in which each link to the manual has become the name of its page's file."""
    text = r"\g<text> (<code>docs/\g<page>.md</code> in raftkv's source)"
    return json.loads(MANUAL_LINK.sub(text, json.dumps(chapters)))


def _version(course: Mapping[str, Any], assets: Mapping[str, bytes]) -> str:
    """Return a hash of a build. It is in the address of each script and style, so none is out of date."""
    digest = hashlib.sha256(json.dumps(course).encode() + (PAGE_DIRECTORY / "index.html").read_bytes())
    for name in sorted(assets):
        if name.endswith((".js", ".css")):
            digest.update(assets[name])
    return digest.hexdigest()[:12]


def _index(editor: Sequence[Package], manual: str, version: str) -> bytes:
    """Return ``index.html``.

    Its content security policy allows two inline scripts: the import map, and the viewer. Failure
    reports embed the viewer, and are shown in a frame that inherits this policy.
    """
    modules = {one.name: f"editor/{one.stem}.js" for one in editor}
    modules |= {f"./{ASSETS}/{file.name}": file.name for file in sorted(PAGE_DIRECTORY.glob("*.js"))}
    addresses = {name: f"./{ASSETS}/{path}?v={version}" for name, path in modules.items()}
    imports = json.dumps({"imports": addresses})
    hashes = " ".join(f"'{csp_hash(text)}'" for text in (imports, viewer.joined(viewer.SCRIPTS)))
    template = (PAGE_DIRECTORY / "index.html").read_text(encoding="utf-8")
    link = f'<a href="{escape(manual)}">Manual</a>' if manual else ""
    values = {"IMPORTS": imports, "HASHES": hashes, "ASSETS": ASSETS, "MANUAL": link, "VERSION": version}
    return substitute(template, values).encode()


def _download(name: str, data: bytes) -> tuple[str, bytes]:
    """Return the path and contents of one file of the Python runtime.

    It is compressed here, because many file servers do not compress. The path has its hash, so that a browser
    never mixes cached files of two builds.
    """
    return f"python/{name}.{hashlib.sha256(data).hexdigest()[:12]}.bin", gzip.compress(data, 9, mtime=0)


def _exercise(lesson: Lesson, *, solutions: bool) -> dict[str, Any]:
    """Return what the page shows of an exercise. The texts are HTML.

    Tasks and solutions are keyed by twist: a variant of the exercise with one changed rule, or "" for none.
    """
    trace = record_trace(lesson)
    variants = {twist: lesson.twisted(twist) for twist in ("", *lesson.exercise.twists)}
    return {
        "number": lesson.number,
        "file": f"{lesson.name}.py",
        "title": lesson.exercise.title,
        "minutes": lesson.exercise.minutes,
        "stub": STUB_COMMANDS.sub("", lesson.stub.read_text(encoding="utf-8")),
        "tasks": {twist: _markdown(_task(one.text, trace)) for twist, one in variants.items()},
        "solutions": {twist: one.answer for twist, one in variants.items()} if solutions else None,
        "hasCore": core_check(lesson) is not None,
        "trace": trace,
        "hints": _hints(lesson),
        "reasons": {name: _markdown(lesson.why(name)) for name in _explained(lesson)},
    }


def _task(text: str, trace: object) -> str:
    """Return an exercise's task. One that is answered on the page loses what it says about the file."""
    return ABOUT_THE_FILE.sub("", text) if trace else text


def _hints(lesson: Lesson) -> dict[str, list[str]]:
    """Return the hints under the key "", and under a method's name those for a failure in that method."""
    by_method = {"": lesson.hints}
    for name in re.findall(r"`(\w+)`", " ".join(lesson.hints)):  # any name in backticks may be a method
        hints = lesson.hints_on(name)
        if hints != lesson.hints:
            by_method[name] = hints
    return {name: [_markdown(hint) for hint in hints] for name, hints in by_method.items()}


def _explained(lesson: Lesson) -> Iterator[str]:
    """Yield the names of the properties for which the exercise's text has a "Why" section."""
    for line in (lesson.folder / "text.md").read_text(encoding="utf-8").splitlines():
        if line.startswith("## Why "):
            yield line.removeprefix("## Why ")


def _scenario(name: str) -> dict[str, Any]:
    """Return a scenario's script for the playground, and the number of moves after each narrated step."""
    lecture = LECTURES[name]
    script, ends = [f"cluster {lecture.size}"], []
    for commands in lecture.commands:
        script += commands
        ends.append(len(script))
    return {
        "title": lecture.title,
        "source": lecture.source,
        "core": lecture.core,
        "script": script,
        "ends": ends,
    }


def _scenario_page(name: str, version: str) -> str:
    """Return a scenario's page. Its script and style are most of its size, so all scenarios share them."""
    script, style = viewer.joined(viewer.SCRIPTS), viewer.joined(viewer.STYLES)
    page = viewer.render(record_lecture(LECTURES[name]))
    page = page.replace(f"<script>{script}</script>", f'<script src="player.js?v={version}"></script>')
    page = page.replace(
        f"<style>{style}</style>", f'<link rel="stylesheet" href="../viewer.css?v={version}">'
    )
    return page.replace(csp_hash(script), "self").replace(csp_hash(style), "self")


def _licenses(contents: Mapping[Package, Mapping[str, bytes]]) -> str:
    parts = [f"raftkv {raftkv.__version__} and msgpack: Apache License 2.0.\n", *decoder_licenses()]
    for one, files in contents.items():
        about = json.loads(files["package.json"])
        text = files.get(
            "LICENSE", f"License: {about['license']}. Source: {about.get('homepage')}\n".encode()
        )
        parts.append(f"{one.name} {one.version}\n\n{text.decode()}")
    return "\n----\n\n".join(parts)


class _Handler(SimpleHTTPRequestHandler):
    extensions_map = {".js": "text/javascript"}  # Windows may have registered another type

    def log_message(self, format: str, *args: Any) -> None:
        """Log nothing."""


def site_server(directory: Path, port: int) -> ThreadingHTTPServer:
    """Return a file server for a directory, on this machine only. Raises ConfigError."""
    try:
        return ThreadingHTTPServer(("127.0.0.1", port), partial(_Handler, directory=str(directory)))
    except (OSError, OverflowError) as error:
        raise ConfigError(f"cannot serve on port {port}: {error}; choose another with --port") from error
