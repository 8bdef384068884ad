"""mkdocs hooks for this site; see ``hooks`` in mkdocs.yml.

- The site gets the Markdown files of the repository's root, Mermaid, and the course with raftkv's wheel.
- A pattern in the navigation expands to the matching pages, sorted by name.
- The pages are written for a checkout, so links and pipes in tables are adapted here.
"""

import json
import posixpath
import re
from html import escape
from pathlib import Path
from typing import Any

from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File, Files

from raftkv.classroom.exercise import lessons
from raftkv.classroom.site.builder import site_files
from raftkv.classroom.site.chapter import read_chapters
from raftkv.classroom.site.packages import Package, cache_directory, fetch
from raftkv.errors import ConfigError

ROOT = Path(__file__).parents[2]
ROOT_PAGES = ("CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md")

MERMAID = Package(
    "mermaid",
    "11.17.2",  # Material's diagram styles are for version 11
    "dist/mermaid.min.js",
    "sha512-V6K3C8EBdEsPFZXSKMJe6ppQOENxuHARr9GvHX4hh47lAbhMRD9qf4oEK7LoaRQxULMa80/qt5gHO73aCleBBg==",
)
MERMAID_SCRIPT = "assets/mermaid/mermaid.min.js"
MERMAID_SETTINGS = {
    "sequence": {"actorMargin": 10, "width": 120, "height": 40, "diagramMarginX": 5, "mirrorActors": False},
    "themeVariables": {
        "signalColor": "#888"
    },  # arrowheads, which Material does not colour for its dark theme
}

COURSE = "learn"
"""The site's directory for the course."""

COURSE_TITLES = {' "The course in a browser"': "", ' "Install from the site"': "#install"}
"""A link with such a title opens that place of the course. In a checkout, it leads to its own target."""

COURSE_HEADING = "\n## The course in a browser\n"
"""The student's page says there how to serve the course. The site has the course, so it adds a link."""

CHAPTER_LINKS = {
    "](#install)": f"](../{COURSE}/index.html#install)",
    "](#drills)": "](../drills.md)",
    "](#recipes)": "](../recipes.md)",
}
"""Links that the course's page resolves, and what they become in the manual's copy of a chapter."""

LINK = re.compile(r'\[(?P<text>[^][]+)\]\((?P<path>[\w./-]+)(?P<anchor>#[\w-]+|)(?P<title> "[^"]+"|)\)')


def fill(items: list[Any], folder: Path) -> list[Any]:
    """Expand the patterns in a part of the navigation."""
    filled: list[Any] = []
    for item in items:
        if isinstance(item, str) and "*" in item:
            filled += sorted(path.relative_to(folder).as_posix() for path in folder.glob(item))
        elif isinstance(item, str):
            filled.append(item)
        else:
            (title, inner), *_ = item.items()
            filled.append({title: inner if isinstance(inner, str) else fill(inner, folder)})
    return filled


def on_config(config: Any) -> Any:
    """Fill in the navigation."""
    config["nav"] = fill(config["nav"], Path(config["docs_dir"]))
    return config


def on_files(files: Files, config: Any) -> Files:
    """Add the files that are not in ``docs``."""
    try:
        fetch([MERMAID], cache_directory())
        course = site_files(
            list(lessons().values()), read_chapters(), solutions=False, manual="../index.html", wheel=True
        )
    except ConfigError as error:
        raise PluginError(str(error)) from error
    mermaid = MERMAID.files(cache_directory())
    added = {MERMAID_SCRIPT: mermaid[MERMAID.module], "assets/mermaid/LICENSE": mermaid["LICENSE"]}
    added["assets/manual.css"] = b".md-typeset td code { display: inline-block }"  # no break after "--"
    added |= {f"{COURSE}/{name}": data for name, data in course.items()}
    for name, data in added.items():
        files.append(File.generated(config, name, content=data))
    for name in ROOT_PAGES:
        files.append(File.generated(config, name, abs_src_path=str(ROOT / name)))
    return files


def on_page_markdown(markdown: str, page: Any, **_: Any) -> str:
    """Adapt a page's links and tables, and load Mermaid if it has a diagram."""
    source = page.file.src_uri
    if source.startswith("guide/"):
        page.meta["search"] = {"boost": 0.3}  # whoever searches usually wants to know how, not why
    markdown = LINK.sub(lambda link: relink(link, source), markdown)
    if source == "course/student.md":
        link = f"**[Open the course]({relative(f'{COURSE}/index.html', source)})** on this site."
        markdown = markdown.replace(COURSE_HEADING, f"{COURSE_HEADING}\n{link}\n")
    if source.startswith("chapters/"):
        for link, target in CHAPTER_LINKS.items():
            markdown = markdown.replace(link, target)
    if "```mermaid" in markdown:
        markdown = markdown.replace("```mermaid", f"```mermaid\n%%{{init: {json.dumps(MERMAID_SETTINGS)}}}%%")
        # Without this script, Material fetches Mermaid from another host.
        markdown += f'\n<script src="{relative(MERMAID_SCRIPT, source)}"></script>\n'
    return re.sub(r"^\|.*\|$", lambda row: re.sub(r"`[^`]+`", unescape, row[0]), markdown, flags=re.M)


def relative(target: str, source: str) -> str:
    """Return the link from one file of the site to another."""
    return posixpath.relpath(f"/{target}", posixpath.dirname(f"/{source}"))


def relink(link: re.Match[str], source: str) -> str:
    """Return a link as the site needs it. Of a link to a file that only a checkout has, the text is kept."""
    directory = "" if source in ROOT_PAGES else posixpath.dirname(f"docs/{source}")
    target = posixpath.normpath(posixpath.join(directory, link["path"]))
    if not (ROOT / target).exists():
        return link[0]  # mkdocs reports it
    if (place := COURSE_TITLES.get(link["title"])) is not None:
        return f"[{link['text']}]({relative(f'{COURSE}/index.html', source)}{place}{link['title']})"
    if target.startswith("docs/") or target in ROOT_PAGES:
        path = relative(target.removeprefix("docs/"), source)
        return f"[{link['text']}]({path}{link['anchor']}{link['title']})"
    return link["text"]


def unescape(code: re.Match[str]) -> str:
    """Convert code in a table to HTML, in which a pipe needs no backslash."""
    if r"\|" not in code[0]:
        return code[0]
    return f"<code>{escape(code[0][1:-1]).replace(chr(92) + '|', '&#124;')}</code>"
