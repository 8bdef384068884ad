"""mkdocs hooks that add the course's chapters to the manual, from the files that the course itself shows.

Each step gets a still picture. ``still.js`` draws it from the recorded run, with the course's own code.
"""

import json
from collections.abc import Iterator
from html import escape
from pathlib import Path
from typing import Any

from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File, Files

from raftkv import viewer
from raftkv.classroom.exercise import lessons
from raftkv.classroom.site.builder import PAGE_DIRECTORY
from raftkv.classroom.site.chapter import Chapter, read_chapters
from raftkv.classroom.site.programs.screen import Programs
from raftkv.classroom.site.recording import record_chapters
from raftkv.errors import ConfigError

SECTION = "Read the chapters"
"""The empty section of the navigation that gets the chapters."""

SCRIPT = "assets/still.js"


def path_of(chapter: Chapter) -> str:
    """Return a chapter's page in the manual."""
    return f"chapters/{chapter.name}.md"


def on_config(config: Any) -> Any:
    """List the chapters in the navigation."""
    parts = [part for item in config["nav"] if isinstance(item, dict) for part in item.values()]
    section = next(item for part in parts for item in part if isinstance(item, dict) and SECTION in item)
    section[SECTION] = [path_of(chapter) for chapter in read_chapters()]
    return config


def on_files(files: Files, config: Any) -> Files:
    """Add a page for each chapter, and the script that draws their pictures."""
    try:
        chapters = read_chapters()
        recordings = record_chapters(chapters)
    except ConfigError as error:
        raise PluginError(str(error)) from error
    for number, (chapter, recording) in enumerate(zip(chapters, recordings, strict=True), 1):
        text = "\n\n".join(page_blocks(number, chapter, recording))
        files.append(File.generated(config, path_of(chapter), content=text))
    files.append(File.generated(config, SCRIPT, content=drawing_script()))
    return files


def drawing_script() -> str:
    """Return one classic script, because a manual that is opened as files cannot load modules."""
    picture = (PAGE_DIRECTORY / "picture.js").read_text(encoding="utf-8").replace("\nexport ", "\n")
    style = viewer.joined(viewer.STYLES) + (PAGE_DIRECTORY / "picture.css").read_text(encoding="utf-8")
    style = style.replace(":root", ":host")
    still = Path(__file__).with_name("still.js").read_text(encoding="utf-8")
    parts = [viewer.joined(viewer.CLUSTER_SCRIPTS), picture, f"const STYLE = {json.dumps(style)};", still]
    return "\n".join(["(() => {", *parts, "})();"])


def page_blocks(number: int, chapter: Chapter, recording: dict[str, Any]) -> Iterator[str]:
    """Yield the blocks of a chapter's page."""
    course = "../learn/index.html"
    yield f"# {number}. {chapter.title}"
    yield f"{chapter.summary} [Play this chapter]({course}#learn/{chapter.name}) on a live cluster."
    for screen, recorded in zip(chapter.screens, recording["screens"], strict=True):
        yield f"## {screen.title}{' (optional)' if screen.is_optional else ''}"
        yield screen.text.replace("](#learn/", f"]({course}#learn/")
        if screen.programs is not None:
            yield from program_blocks(screen.programs, recorded)
        elif screen.kind != "page":
            yield from challenge_blocks(recorded) if screen.task else step_blocks(recorded)
        for note in recorded["notes"]:
            yield folded(note["title"], note["text"].replace('href="#learn/', f'href="{course}#learn/'))
    if chapter.exercises:
        yield "## Exercises"
        titles = {one: lessons()[one].exercise.title for one in chapter.exercises}
        yield "\n".join(f"- [{one}\\. {title}]({course}#write/{one})" for one, title in titles.items())
    yield f'<script src="../{SCRIPT}"></script>'


def step_blocks(screen: dict[str, Any]) -> Iterator[str]:
    """Yield a screen's question, with each reply folded, and its steps."""
    if screen["question"]:
        yield still(screen, screen["film"], 0)  # the state that the question is about
        yield f"<p><strong>{screen['question']}</strong></p>"
    for choice in screen["choices"]:
        yield folded(choice["text"], f"{'Right.' if choice['isRight'] else 'Not quite.'} {choice['reply']}")
    for step in screen["steps"]:
        yield f"<p>{step['caption']}</p>"
        yield still(screen, screen["film"], step["end"])


def challenge_blocks(screen: dict[str, Any]) -> Iterator[str]:
    """Yield a challenge: its start, its solution's end, where the rule acts, and the end with the rule."""
    task = screen["task"]
    solution, repetition = task["solution"], task["repetition"]
    point = repetition["turningPoint"]
    yield f"<p><strong>Your goal:</strong> {task['goal']}</p>"
    yield still(screen, task["start"]["film"], 0)
    for number, hint in enumerate(task["hints"], 1):
        yield folded(f"Hint {number}", hint)
    yield f"<p><strong>The outcome:</strong> {task['won']}</p>"
    yield still(screen, solution["film"], solution["ends"][-1], solution["harm"])
    yield f"<p><strong>The missing rule:</strong> {screen['rule']}</p>"
    yield f"<p><strong>With the rule:</strong> {task['saved'].replace('{server}', point['server'])}</p>"
    yield still(screen, repetition["film"], point["position"])
    yield "<p>The same moves now end like this:</p>"
    yield still(screen, repetition["film"], repetition["ends"][-1])


def program_blocks(programs: Programs, screen: dict[str, Any]) -> Iterator[str]:
    """Yield a screen with programs: their code, and in words what its steps or its solution do."""
    yield from (f"```python\n{code}\n```" for code in (programs.setup.source, programs.setup.others) if code)
    yield "; ".join(f"{name} runs `{call}`" for name, call in programs.setup.programs.items()) + "."
    if "task" not in screen:
        yield narrated(screen["film"]["prelude"])
        if screen["question"]:
            yield f"<p><strong>{screen['question']}</strong></p>"
        for choice in screen["choices"]:
            yield folded(
                choice["text"], f"{'Right.' if choice['isRight'] else 'Not quite.'} {choice['reply']}"
            )
        yield from (f"<p>{step['caption']}</p>" for step in screen["steps"])
        return
    task = screen["task"]
    yield f"<p><strong>Your goal:</strong> {task['goal']}</p>"
    yield from (folded(f"Hint {number}", hint) for number, hint in enumerate(task["hints"], 1))
    yield narrated([frame["caption"] for frame in task["solution"]["film"]["frames"][1:]])
    yield f"<p><strong>The outcome:</strong> {escape(task['solution']['harm'])} {task['won']}</p>"
    yield f"<p><strong>The rule:</strong> {screen['rule']}</p>"
    yield "\n".join(["```diff", *map("".join, task["repetition"]["film"]["difference"]), "```"])
    yield f"<p><strong>With the repair:</strong> {task['saved']}</p>"


def narrated(captions: list[str]) -> str:
    """Return the captions of moves as a numbered list."""
    return f"<ol>{''.join(f'<li>{escape(caption)}</li>' for caption in captions)}</ol>" if captions else ""


def folded(title: str, html: str) -> str:
    """Return HTML that a click on its title reveals."""
    return f"<details><summary>{title}</summary><div>{html}</div></details>"


def still(screen: dict[str, Any], film: dict[str, Any], position: int, mark: object = None) -> str:
    """Return the element that ``still.js`` turns into the picture of one frame."""
    frame = film["frames"][position]
    run = film | {"frames": [frame], "steps": film["steps"][: frame["step"] + 1]}
    data = viewer.to_json({"run": run, "unknown": screen["unknown"], "mark": mark})
    return f'<div class="still"><script type="application/json">{data}</script></div>'
