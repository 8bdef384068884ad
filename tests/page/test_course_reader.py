"""A generated reader of the course, who acts at random in two tabs and does not wait for Python.

Whenever the page has come to rest, these must hold:

1. Each tab equals a freshly opened one. A verdict that is not marked as old equals a new check. The last
   typed text is stored.
2. Revealing, Show me, Back and Undo never add saved moves, points or ticks.
3. Each accepted move is in the script once, and in order. Any other was visibly refused.
"""

from functools import cache
from random import Random

import pytest
from playwright.sync_api import expect

from raftkv.classroom.exercise import lessons
from raftkv.classroom.verdict import check_source
from tests.classroom.chapters import CHAPTERS
from tests.page.course import (
    EDITOR_TEXT,
    click,
    link_to,
    open_tab,
    settle,
    shared_script,
    stored,
    type_all,
    type_at_end,
    visit,
)
from tests.page.tab import PROJECTOR

pytestmark = pytest.mark.e2e

SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 6))]

ACTIONS = 14
"""The actions of one episode."""

RIGHT_ANSWER = """from raftkv.classroom.exercises.ex02_vote import RaftWithoutVote
class MyRaft(RaftWithoutVote):
    def grant_vote(self, message):
        is_free = not self.voted_for or self.voted_for == message.source
        return is_free and self.log_is_up_to_date(message.last_log_index, message.last_log_term)
    def log_is_up_to_date(self, last_log_index, last_log_term):
        return (last_log_term, last_log_index) >= (self.log.last_term, self.log.last_index)"""

CHALLENGE, PROGRAM = "copies/3", "etcd/4"

STORAGE = "JSON.stringify(Object.entries(localStorage).sort())"

PRESS = """(label) => {
    const buttons = [...document.querySelectorAll("#learn-view button")];
    const found = buttons.find((one) => one.textContent.startsWith(label));
    const isEnabled = Boolean(found) && found.getAttribute("aria-disabled") !== "true";
    found?.click();
    return isEnabled;
}"""
"""Presses a button as it is at this instant, and returns whether it looked enabled."""


@cache
def is_right(number, source):
    return check_source(number, source)["right"]


class Reader:
    """Two tabs of one profile. ``page`` is the one in front."""

    def __init__(self, context, url, tabs, seed):
        self.context, self.url, self.tabs = context, url, tabs
        self.page, self.random = tabs[0], Random(seed)

    def open_everywhere(self, address):
        for tab in self.tabs:
            visit(tab, address)

    def share_storage(self):
        """Wait until both tabs have heard of all saves, which takes less time than a switch of tabs."""
        while len({tab.evaluate(STORAGE) for tab in self.tabs}) > 1:
            self.page.evaluate("new Promise(requestAnimationFrame)")

    def switch_tab(self):
        self.share_storage()
        self.page = next(tab for tab in self.tabs if tab is not self.page)
        self.page.bring_to_front()

    def reload(self):
        self.page.reload()
        self.page.wait_for_selector(".view:visible")

    def leave_and_go_back(self):
        self.page.click("#bar a[href='#watch']")
        self.page.wait_for_selector("#watch-view:visible")
        self.page.go_back()
        self.page.wait_for_selector("#watch-view", state="hidden")

    def act(self, *actions):
        """Take random actions. Meanwhile Python is slow or fast, and the reader may change tabs."""
        for _ in range(ACTIONS):
            self.page.evaluate(self.random.choice(["holdPython()", "holdPython()", "releasePython()"]))
            action = self.random.choice([*actions, self.switch_tab, lambda: settle(self.page)])
            action()
        self.rest()

    def rest(self):
        for _ in range(2):  # what one tab saves can give the other work
            for tab in self.tabs:
                settle(tab)
            self.share_storage()

    def assert_as_fresh(self, address, look, *, prepare=lambda page: None, has_python=False):
        with open_tab(self.context, f"{self.url}#{address}", has_python=has_python) as fresh:
            prepare(fresh)
            assert [look(tab) for tab in self.tabs] == [look(fresh)] * 2


@pytest.fixture(scope="module")
def profile(browser, course_url):
    with browser.new_context(viewport=PROJECTOR, reduced_motion="reduce") as context:
        yield context, course_url, [open_tab(context, course_url) for _ in range(2)]


@pytest.fixture(params=SEEDS)
def reader(profile, request):
    found = Reader(*profile, seed=request.param)
    found.open_everywhere("watch")
    found.rest()
    found.page.evaluate("localStorage.clear()")
    found.share_storage()
    yield found
    assert [tab.errors for tab in found.tabs] == [[], []]


def wait_for_editor(page):
    page.wait_for_selector(".cm-line:visible")


def test_an_exercise_shows_the_saved_answer_and_a_verdict_only_for_that(reader):
    typed = {}

    def write(source):
        type_all(reader.page, source)
        typed["source"] = source

    def append(text):
        type_at_end(reader.page, text)
        typed["source"] += text

    def check():
        click(reader.page, "Check")
        assert reader.page.get_attribute("#result", "class") in ("busy", "right", "wrong")

    def check_another():
        visit(reader.page, "write/6")
        check()
        visit(reader.page, "write/2")

    def hint():
        reader.page.evaluate("document.getElementById('next-hint').click()")

    def look(page):
        choices = page.locator("#exercise option").all_text_contents()
        return page.evaluate(EDITOR_TEXT), choices, page.locator("#hints aside").count()

    def assert_true():
        work = stored(reader.page, f"{lessons()[2].name}.py")
        assert work["source"] == typed["source"]
        assert is_right(2, work["source"]) or not work["passed"]
        for tab in reader.tabs:
            kind = tab.get_attribute("#result", "class")
            assert kind not in ("busy", "wrong" if is_right(2, work["source"]) else "right")
        reader.assert_as_fresh("write/2", look, prepare=wait_for_editor)

    edits = [lambda: write(RIGHT_ANSWER), lambda: append(" and False"), lambda: append(" ")]
    reader.open_everywhere("write/2")
    write(RIGHT_ANSWER)
    check()
    reader.rest()
    reader.act(*edits)
    assert_true()
    reader.act(*edits, check, check, check_another, hint)
    assert_true()


def test_a_program_keeps_what_each_tab_has_typed(reader):
    typed = ["async def move(client): pass  #"]

    def edit(page):
        click(page, "Edit the program")
        wait_for_editor(page)

    def append():
        typed.append(str(len(typed)))
        type_at_end(reader.page, typed[-1])

    reader.open_everywhere(f"learn/{PROGRAM}")
    for tab in reader.tabs:
        edit(tab)
    type_all(reader.page, typed[0])
    reader.act(append, append, reader.switch_tab)
    assert stored(reader.page, f"repair {PROGRAM}") == "".join(typed)
    reader.assert_as_fresh(f"learn/{PROGRAM}", lambda page: page.evaluate(EDITOR_TEXT), prepare=edit)


def saved_moves(page):
    return (stored(page, f"screen {CHALLENGE}") or {}).get("moves", [])


def test_a_challenge_saves_each_accepted_move(reader):
    moves = []

    def move(label, name):
        if reader.page.evaluate(PRESS, label):
            moves.append(name)

    def undo():
        if reader.page.evaluate(PRESS, "Undo"):
            moves.pop()

    def look(page):
        settle(page)
        return [page.inner_text(f"#learn-{part}") for part in ("caption", "moves", "activity")]

    address = f"learn/{CHALLENGE}"
    reader.open_everywhere(address)
    write, wait = lambda: move("Write", "write"), lambda: move("Let time pass", "wait")
    for _ in range(2):
        reader.act(write, write, wait, undo, lambda: visit(reader.page, address), reader.leave_and_go_back)
        assert saved_moves(reader.page) == moves
    reader.assert_as_fresh(address, look, has_python=True)


def test_looking_adds_no_moves_and_no_ticks(reader):
    address = f"learn/{CHALLENGE}"

    def in_challenge(action):
        def act():
            if reader.page.evaluate("location.hash") != f"#{address}":
                visit(reader.page, address)
            action()

        return act

    def press(label):
        return in_challenge(lambda: reader.page.evaluate(PRESS, label))

    @in_challenge
    def reveal():
        for _ in range(reader.random.randint(1, 3)):  # fewer than the solution has moves
            if reader.page.evaluate("location.hash") == f"#{address}":
                reader.page.keyboard.press(reader.random.choice(["ArrowRight", "PageDown", "Space"]))

    def back_from_a_chapter():
        visit(reader.page, f"learn/{reader.random.choice(CHAPTERS[1:11]).name}")
        reader.page.click("#learn-back")
        expect(reader.page.locator("#screen-title")).to_have_text("What you found out")

    reader.open_everywhere(address)
    for _ in range(2):
        reader.act(reveal, press("Show me"), press("Undo"), press("Undo"), press("←"), back_from_a_chapter)
        assert saved_moves(reader.page) == []
        assert (stored(reader.page, "progress") or {}).get("done", []) == []


def test_the_playground_makes_each_move_once_and_in_order(reader):
    start = ["cluster 3", "timeout n1", "stabilize"]
    scripts = {tab: list(start) for tab in reader.tabs}

    def write():
        command = f"x={reader.random.randrange(1000)}"
        reader.page.fill("#command", command)
        click(reader.page, "Write")
        scripts[reader.page].append(f"propose n1 {command}")

    def heal():
        click(reader.page, "Heal all links")
        scripts[reader.page].append("heal")

    def back():
        if len(scripts[reader.page]) > len(start):
            reader.page.click("#back")
            scripts[reader.page].pop()

    reader.open_everywhere(link_to("raftkv", start))
    reader.act(write, write, write, heal, back, reader.leave_and_go_back)
    reader.reload()
    for tab in reader.tabs:
        expect(tab.locator("#notice:visible", has_not_text="Saved runs")).to_have_count(0)
        assert shared_script(tab) == scripts[tab]
