"""Reads a chapter: a Markdown file in which each ``##`` section is a screen, with a ``script`` block.

docs/course/chapters.md describes the format. A word in bold is being defined there.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple, Self

from raftkv.classroom.lecture import LECTURES
from raftkv.classroom.site.challenge import KINDS_OF_MOVES
from raftkv.classroom.site.cores import CORES
from raftkv.classroom.site.goals import GOALS, OWN_GOALS
from raftkv.classroom.site.programs.screen import PROGRAM_KEYS, ROLES, Programs, Text, read_programs
from raftkv.classroom.site.programs.world import KINDS_OF_MOVES as KINDS_OF_PROGRAM_MOVES
from raftkv.errors import ConfigError
from raftkv.text.files import TextError, decode

CHAPTERS_DIRECTORY = Path(__file__).with_name("chapters")

MAX_FILE_BYTES = 200_000
"""A larger file is refused."""

CHAPTER_KEYS = ("minutes", "exercises", "scenarios")
CHALLENGE_KEYS = ("goal", "allow", "hint", "solution", "won", "saved")
"""Any of these makes a screen a challenge, which then needs all of them, and a ``rule``."""
CLUSTER_KEYS = (
    "core",
    "start",
    "correct start",
    "question",
    "right",
    "wrong",
    "step",
    "test",
    "review",
    *CHALLENGE_KEYS,
)
SCREEN_KEYS = (*CLUSTER_KEYS, *PROGRAM_KEYS, "name", "layout", "optional", "rule", "exercises")
REPEATED_KEYS = ("right", "wrong", "step", "hint")

TESTS = ("can_occur", "can_win", "safe_up_to")
"""The questions of self-tests. ``raftkv.classroom.site.selftest`` verifies their answers."""

ARROW = "=>"
"""Separates the two halves of a step, an answer or a goal."""

DEFINITION = re.compile(r"\*\*([^*]+)\*\*")
_FIELD = re.compile(r"([a-z][a-z ]*):\s*(.*)")
_NOTE = re.compile(r"###\s+note:\s*(.+)", re.IGNORECASE)
_PICTURE_WITH_SPACE = re.compile(r"""(?<!`)(!\[[^]]*\])\(([^<>()" ][^<>()"]* [^<>()"]*\.\w+)\)""")
_FENCE = re.compile(r"(`{3,}|~{3,})\s*([^`]*)")


class Move(str):
    """A move of a script. ``place`` is its file and line."""

    __slots__ = ("place",)
    place: str

    def __new__(cls, text: str, place: str = "") -> Self:
        """Return the move with this text."""
        move = super().__new__(cls, text)
        move.place = place
        return move


class Step(NamedTuple):
    """Moves that one click on Next plays, and their caption."""

    moves: list[str]
    caption: str


class Choice(NamedTuple):
    """An answer to a question, and the reply that the reader sees after choosing it."""

    text: str
    reply: str
    is_right: bool


class Note(NamedTuple):
    """A text that the reader opens by a click on its title."""

    title: str
    text: str


class Task(NamedTuple):
    """The part of a screen that makes it a challenge. ``check`` is a key of ``GOALS``."""

    check: str
    goal: str
    allowed: list[str]
    hints: list[str]
    solution: list[str]
    won: str
    saved: str
    correct_start: list[str]


class Screen(NamedTuple):
    """One screen. Its texts are Markdown. ``place`` is the file and line of its heading.

    ``kind`` is "steps", "challenge", "page" or "programs". ``address`` is the screen's part of a link: its
    ``name``, or else its number among the screens without a name. ``exercises`` are those that link back to
    it. The main path skips a screen that ``is_optional``. ``review`` is for a reader who fails its ``test``.
    """

    place: str
    title: str
    text: str
    core: str
    start: list[str]
    question: str
    choices: list[Choice]
    steps: list[Step]
    task: Task | None
    kind: str = "steps"
    address: str = ""
    rule: str = ""
    exercises: Sequence[int] = ()
    programs: Programs | None = None
    test: str = ""
    review: str = ""
    notes: Sequence[Note] = ()
    is_optional: bool = False

    @property
    def texts(self) -> list[str]:
        """Everything that the screen says below its title, in the order in which it is read."""
        texts = [self.text, self.question]
        texts += [text for choice in self.choices for text in (choice.text, choice.reply)]
        texts += [step.caption for step in self.steps]
        if self.task is not None:
            texts += [self.task.goal, *self.task.hints, self.task.won, self.task.saved]
        if self.programs is not None:
            texts.append(self.programs.must)
        return [*texts, self.rule, self.review, *(text for note in self.notes for text in note)]

    @property
    def definitions(self) -> dict[str, str]:
        """The words that the screen defines, in lower case, each with the paragraph that does it."""
        paragraphs = [one for text in self.texts for one in re.split(r"\n\n+|\n(?=- )", text)]
        return {
            " ".join(word.lower().split()): paragraph.removeprefix("- ")
            for paragraph in paragraphs
            for word in DEFINITION.findall(paragraph)
        }


class Chapter(NamedTuple):
    """One chapter. ``name`` is its part of an address: the file's name without its number."""

    name: str
    title: str
    summary: str
    minutes: int
    exercises: list[int]
    scenarios: list[str]
    screens: list[Screen]


class _Field(NamedTuple):
    place: str
    key: str
    value: str
    continuations: tuple[tuple[str, str], ...] = ()
    """The place and text of each indented line."""

    def place_of(self, text: str) -> str:
        """Return the file and line at which ``text`` occurs in a value that may span several lines."""
        position = self.value.find(text)
        # The value is its lines joined by spaces. Go back from its end to the line that has the position.
        line_start = len(self.value)
        for place, line in reversed(self.continuations):
            line_start -= len(line) + 1  # with the space that joins it to the line above
            if position > line_start:
                return place
        return self.place

    def halves(self) -> tuple[str, str]:
        """Return the two sides of the value's arrow."""
        left, arrow, right = self.value.partition(ARROW)
        if not arrow or not right.strip():
            raise ConfigError(f"{self.place}: `{self.key}:` needs two parts, with {ARROW} between them")
        return left.strip(), right.strip()

    def require(self, words: Iterable[str], known: Collection[str], choices: str = "") -> None:
        """Raise ConfigError for a word that is not known. ``choices`` replaces the list in the message."""
        for word in words:
            if word not in known:
                raise ConfigError(f"{self.place}: {word!r:.40} is unknown; use {choices or ', '.join(known)}")

    def numbers(self) -> list[int]:
        if not re.fullmatch(r"[0-9]{1,4}([ ,]+[0-9]{1,4})*|", self.value):
            raise ConfigError(f"{self.place}: `{self.key}:` takes whole numbers")
        return [int(word) for word in self.words()]

    def words(self) -> list[str]:
        return self.value.replace(",", " ").split()


class _Section:
    """A heading, the text and the notes below it, and the fields of its script."""

    def __init__(self, place: str, title: str, keys: Sequence[str]) -> None:
        self.place = place
        self.title = title
        self._parts: list[tuple[str, list[str]]] = [("", [])]  # the text, and each note, with a title
        self.blocks: dict[str, Text] = {}  # the code of its programs, by role
        self._keys = keys
        self._fields: list[_Field] = []

    @property
    def text(self) -> str:
        _, lines = self._parts[0]
        return "\n".join(lines).strip()

    @property
    def notes(self) -> list[Note]:
        return [Note(title, "\n".join(lines).strip()) for title, lines in self._parts[1:]]

    def begin_note(self, title: str) -> None:
        self._parts.append((title, []))

    def add_text(self, *lines: str) -> None:
        """Add lines to the last note, or to the text if there is no note yet."""
        self._parts[-1][1].extend(lines)

    def add_script_line(self, place: str, line: str) -> None:
        """Add a ``key: value`` line as a field. An indented line continues the last field."""
        if not line.strip():
            return
        if line[0].isspace() and self._fields:
            last = self._fields.pop()
            value = f"{last.value} {line.strip()}".strip()
            continuations = (*last.continuations, (place, line.strip()))
            self._fields.append(_Field(last.place, last.key, value, continuations))
            return
        found = _FIELD.fullmatch(line.strip())
        if not found:
            raise ConfigError(f"{place}: expected `key: value`; indent a line that continues the one above")
        field = _Field(place, key=found[1], value=found[2])
        if field.key in SCREEN_KEYS and field.key not in self._keys:
            raise ConfigError(f"{place}: `{field.key}:` belongs to a screen; put `## Its title` above it")
        field.require([field.key], self._keys)
        if field.key not in REPEATED_KEYS and self.all(field.key):
            raise ConfigError(f"{place}: this section already has `{field.key}:`; remove one of them")
        self._fields.append(field)

    def all(self, *keys: str) -> list[_Field]:
        return [field for field in self._fields if field.key in keys]

    def __getitem__(self, key: str) -> _Field:
        """Return the first field with this key, or an empty one."""
        fields = self.all(key)
        return fields[0] if fields else _Field(self.place, key, "")


def read_chapters(directory: Path = CHAPTERS_DIRECTORY) -> list[Chapter]:
    """Return the chapters in a directory, in the order of the numbers in their files' names.

    Raises ConfigError.
    """
    files = [file for file in directory.glob("*.md") if not file.name.startswith(".")]
    if not files:
        raise ConfigError(f"{directory} has no chapters: they are files with names such as 01-copies.md")
    chapters: dict[str, Chapter] = {}
    for file in sorted(files, key=_order):
        chapter = _read_chapter(file)
        if chapter.name in chapters:
            raise ConfigError(f"{file}: another chapter is also called {chapter.name}; rename one file")
        chapters[chapter.name] = chapter
    return list(chapters.values())


def unknown_words(chapters: Sequence[Chapter], screen: Screen) -> list[str]:
    """Return the defined words that this screen's reader has not met yet.

    A reader of the main path has seen no note and no optional screen.
    """
    screens = [one for chapter in chapters for one in chapter.screens]
    seen = screens[: screens.index(screen) + 1]
    if not screen.is_optional:
        seen = [one._replace(notes=()) for one in seen if not one.is_optional]
    known = {word for one in seen for word in one.definitions}
    return sorted({word for one in screens for word in one.definitions} - known)


def _order(file: Path) -> tuple[float, str]:
    number = re.match(r"[0-9]+", file.name)
    return int(number[0]) if number else float("inf"), file.name


def _read_chapter(file: Path) -> Chapter:
    head, *sections = _sections(file)
    if not sections:
        raise ConfigError(f"{file}: a chapter needs a screen, which begins with `## Its title`")
    head["scenarios"].require(head["scenarios"].words(), LECTURES)
    for section in (head, *sections):
        for block in section.blocks.values():
            if not section.all("programs"):
                raise ConfigError(f"{block.place}: nothing runs this block; its screen needs `programs:`")
    screens: list[Screen] = []
    for section in sections:
        section["optional"].require(section["optional"].words(), ["yes", "no"])
        is_optional = section["optional"].value == "yes"
        if is_optional and not screens:
            raise ConfigError(f"{section['optional'].place}: a chapter's first screen cannot be optional")
        on_its_path = [one for one in screens if is_optional or not one.is_optional]
        with_cluster = [one for one in on_its_path if one.start and not one.programs]
        previous = with_cluster[-1] if with_cluster else None
        screen = _page(section) if section.all("layout") else _screen(section, previous)
        screens.append(
            screen._replace(
                address=_address(section["name"], screens),
                rule=section["rule"].value,
                exercises=section["exercises"].numbers(),
                notes=section.notes,
                is_optional=is_optional,
            )
        )
    name = re.sub(r"\W+", "-", file.stem.lower().lstrip("0123456789")).strip("-") or file.stem
    minutes = sum(head["minutes"].numbers())
    exercises = head["exercises"].numbers()
    exercises += sorted({number for screen in screens for number in screen.exercises} - set(exercises))
    scenarios = head["scenarios"].words()
    return Chapter(name, head.title, head.text, minutes, exercises, scenarios, screens)


def _address(name: _Field, earlier: Sequence[Screen]) -> str:
    """Return a screen's part of a link. A named screen takes no number, so adding one breaks no link."""
    if not name.value:
        numbered = [screen for screen in earlier if screen.address.isdecimal()]
        return str(len(numbered) + 1)
    if not re.fullmatch(r"[a-z][a-z0-9-]*", name.value):
        raise ConfigError(f"{name.place}: a name begins with a-z, and has only a-z, digits and hyphens")
    if any(screen.address == name.value for screen in earlier):
        raise ConfigError(f"{name.place}: another screen is also called {name.value}; rename one")
    return name.value


def _lines(file: Path) -> list[str]:
    try:
        if file.stat().st_size > MAX_FILE_BYTES:
            raise ConfigError(f"{file}: a chapter has at most {MAX_FILE_BYTES} bytes; split it")
        return decode(file.read_bytes(), str(file)).splitlines()
    except TextError as error:
        raise ConfigError(f"{file}: {error}") from error
    except OSError as error:
        raise ConfigError(f"cannot read {file}: {error.strerror}") from error


def _sections(file: Path) -> list[_Section]:
    """Split a chapter at its headings. The first section is the head, below the chapter's title."""
    # One iterator of places and lines: the search for the title and _read_block consume it too.
    lines = ((f"{file}:{number}", line.rstrip()) for number, line in enumerate(_lines(file), 1))
    place, heading = next(((place, line) for place, line in lines if line), (f"{file}:1", ""))
    if not re.match(r"#\s", heading):
        raise ConfigError(f"{place}: a chapter must begin with `# Its title`")
    sections = [_Section(place, heading[2:].strip(), CHAPTER_KEYS)]
    for place, line in lines:
        if fence := _FENCE.fullmatch(line):
            _read_block(sections[-1], place, fence, lines)
        elif re.match(r"##\s", line):
            sections.append(_Section(place, line[3:].strip(), SCREEN_KEYS))
        elif (note := _NOTE.fullmatch(line)) and len(sections) > 1:
            sections[-1].begin_note(note[1])
        else:
            # Markdown needs angle brackets around an address that has a space.
            sections[-1].add_text(_PICTURE_WITH_SPACE.sub(r"\1(<\2>)", line))
    return sections


def _read_block(
    section: _Section, start: str, fence: re.Match[str], lines: Iterator[tuple[str, str]]
) -> None:
    """Read a fenced block up to its end, and add it to the section's script or text."""
    marks, language = fence[1], fence[2].lower()
    closing_marks = marks[:3] if language == "script" else marks  # only text can contain a shorter fence
    not_closed = ConfigError(f"{start}: this block is not closed; end it with a line that has only {marks}")
    block = []
    for place, line in lines:
        if line.startswith(closing_marks):
            break
        if language == "script" and re.match(r"##+\s", line):
            raise not_closed
        block.append((place, line))
    else:
        raise not_closed
    next_language = line.lstrip(marks[0]).strip().lower()
    if next_language.startswith(("script", "python", "text")) and not language.startswith(next_language):
        raise not_closed  # this fence opens the next block
    if language == "script":
        for place, text in block:
            section.add_script_line(place, text)
        return
    match language.split():
        case ["python", role] if role in ROLES:
            if role in section.blocks:
                raise ConfigError(f"{start}: this screen already has such a block; join the two")
            section.blocks[role] = Text(start, "\n".join(text for _, text in block).rstrip())
            return
    keys = {text.partition(":")[0] for _, text in block}
    if {"goal", "allow", "solution"} <= keys and language != "text":
        raise ConfigError(
            f"{start}: readers would see this challenge's solution; begin the block with {marks}script, "
            f"or with {marks}text to show it"
        )
    opening_line, closing_line = fence[0], line
    section.add_text(opening_line, *(text for _, text in block), closing_line)


def _page(section: _Section) -> Screen:
    """Return a screen that has only text."""
    section["layout"].require([section["layout"].value], ["page"])
    for field in section.all(*CLUSTER_KEYS, *PROGRAM_KEYS):
        raise ConfigError(f"{field.place}: a page has no cluster; move `{field.key}:` to another screen")
    return Screen(
        section.place,
        section.title,
        section.text,
        core="paper",
        start=[],
        question="",
        choices=[],
        steps=[],
        task=None,
        kind="page",
    )


def _screen(section: _Section, previous: Screen | None) -> Screen:
    """Return a screen. Without ``start``, it continues from the end of the previous one's steps."""
    start = list(_moves(section["start"]))
    core = section["core"].value
    has_programs = bool(section.all("programs"))
    misplaced_keys = ("core", "correct start", "test") if has_programs else PROGRAM_KEYS
    for field in section.all(*misplaced_keys):
        which = "without" if has_programs else "with"
        raise ConfigError(f"{field.place}: `{field.key}:` belongs to a screen {which} `programs:`")
    if not start and not has_programs:
        if previous is None:
            raise ConfigError(f"{section.place}: the first screen needs `start: cluster 3 chance 1` or so")
        start = [*previous.start, *(move for step in previous.steps for move in step.moves)]
        core = core or previous.core
    core = core or "paper"
    section["core"].require([core], CORES)
    choices = [
        Choice(*field.halves(), is_right=field.key == "right") for field in section.all("right", "wrong")
    ]
    question = section["question"].value
    for field in section.all("test"):
        field.require([field.value], TESTS)
    if section.all("review") and not section.all("test"):
        raise ConfigError(f"{section['review'].place}: `review:` belongs to a screen with `test:`")
    if section.all("question", "right", "wrong", "test") and not (question and section.all("right")):
        raise ConfigError(f"{section.place}: a question needs both `question:` and `right:`")
    steps = []
    for field in section.all("step"):
        _, caption = field.halves()
        steps.append(Step(list(_moves(field)), caption))
    task = _task(section, start) if section.all(*CHALLENGE_KEYS) else None
    screen = Screen(section.place, section.title, section.text, core, start, question, choices, steps, task)
    if has_programs:
        fields = [Text(section[key].place, section[key].value) for key in PROGRAM_KEYS]
        programs = read_programs(fields, task.allowed if task else None, section.blocks)
        return screen._replace(kind="programs", programs=programs)
    kind = "challenge" if task else "steps"
    return screen._replace(kind=kind, test=section["test"].value, review=section["review"].value)


def _task(section: _Section, start: list[str]) -> Task:
    if section.all("step", "question"):
        raise ConfigError(f"{section.place}: a challenge cannot have steps or a question; split the screen")
    for key in (*CHALLENGE_KEYS, "rule"):
        is_optional = key == "allow" and section.all("programs")  # programs can always be stepped
        if not section[key].value and not is_optional:
            raise ConfigError(f"{section.place}: a challenge needs `{key}:`")
    if section.all("programs"):
        check, goal = "", section["goal"].value
        section["allow"].require(section["allow"].words(), KINDS_OF_PROGRAM_MOVES)
    else:
        check, goal = section["goal"].halves()
        section["goal"].require([check], GOALS, f"the name of an invariant, or {', '.join(OWN_GOALS)}")
        section["allow"].require(section["allow"].words(), KINDS_OF_MOVES)
    return Task(
        check=check,
        goal=goal,
        allowed=section["allow"].words(),
        hints=[field.value for field in section.all("hint")],
        solution=list(_moves(section["solution"])),
        won=section["won"].value,
        saved=section["saved"].value,
        correct_start=list(_moves(section["correct start"])) or start,
    )


def _moves(field: _Field) -> Iterator[str]:
    """Yield the moves between semicolons. ``scenario NAME 3`` stands for a guided scenario's first steps."""
    moves, _, _caption = field.value.partition(ARROW)
    for move in moves.split(";"):
        match move.split():
            case ["scenario", name, count] if count.isdecimal() and len(count) < 4:
                field.require([name], LECTURES)
                for commands in LECTURES[name].commands[: int(count)]:
                    yield from (Move(command, field.place_of(move.strip())) for command in commands)
            case words if words:
                yield Move(" ".join(words), field.place_of(move.strip()))
