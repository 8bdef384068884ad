"""Checks that the page cannot finish get no verdict: in an exercise, in a repair and in the playground."""

import pytest
from playwright.sync_api import expect

from raftkv.classroom.exercise import lessons
from raftkv.classroom.verdict import check_source
from tests.classroom.answers import COUNTS_OLD_TERMS
from tests.page.course import START_MILLISECONDS, click, link_to, open_tab, store, stored, type_all, visit

pytestmark = pytest.mark.e2e

RIGHT = lessons()[6].answer

ONLY_OUTSIDE_THE_BROWSER = (
    "lazy import math",
    "lazy from math import inf",
    "{*part for part in [[1]]}",
    "{**part for part in [{}]}",
    "match 1:\n    case +1: pass",
    "frozendict(a=1)",
    "sentinel('MISSING')",
    "import math; math.fmax(1, 2)",
    "from typing import TypeForm",
    "import math.integer",
    "bytearray().take_bytes()",
    "b''.replace(b'a', b'b', count=1)",
    "import json; json.loads('[]', array_hook=tuple)",
    "from collections import Counter; Counter() ^ Counter()",
    "import sqlite3",
    "import pytest",
    "import threading; threading.Thread().start()",
    "import subprocess, sys; subprocess.run([sys.executable, '-V'])",
)
"""Lines that ``learn check`` accepts, and that the page's Python cannot run."""

ENDLESS_RECURSION = "def again(): again()\nagain()"

SILENT_WORKER = """window.Worker = class {
    terminate() {}
    postMessage({ name }) {
        if (["load", "prepare"].includes(name)) queueMicrotask(() => this.onmessage({ data: {} }));
    }
}"""
"""A Python that starts, and then gets no more time from the computer."""


@pytest.fixture
def page(course_page):
    course_page.evaluate("localStorage.clear()")
    return course_page


def result_of(page, source):
    type_all(page, source)
    click(page, "Check")
    expect(page.locator("#result")).not_to_have_class("busy", timeout=START_MILLISECONDS)
    return page.get_attribute("#result", "class")


def test_an_answer_that_needs_more_than_the_pages_python_gets_no_verdict(page):
    assert check_source(6, "\n".join([*ONLY_OUTSIDE_THE_BROWSER, RIGHT]))["right"]
    visit(page, "write/6")
    for lines in ONLY_OUTSIDE_THE_BROWSER:
        assert result_of(page, f"{lines}\n{RIGHT}") == "no-verdict", lines
        expect(page.locator("#result")).to_contain_text(f"Line {len(lines.splitlines())} ")
    assert result_of(page, COUNTS_OLD_TERMS.replace("return", "frozendict(); return")) == "no-verdict"


def test_a_mistake_that_looks_like_a_limit_is_wrong(page):
    visit(page, "write/6")
    for lines in (
        "lazy = import",
        "frozen_dict()",
        "[].push(1)",
        "from raftkv.raft import Nothing",
        ENDLESS_RECURSION,
    ):
        assert result_of(page, f"{lines}\n{RIGHT}") == "wrong", lines
    fallback = "def make(): frozendict()\ntry: make()\nexcept NameError: pass\n"
    assert result_of(page, fallback + COUNTS_OLD_TERMS) == "wrong"


def test_a_repair_and_the_playground_name_the_pages_python(page):
    visit(page, "learn/etcd/2")
    click(page, "Edit the program")
    for body in ("[*part for part in []]", "frozendict()"):
        type_all(page, f"async def book(client, name):\n    {body}")
        click(page, "Try to break it")
        verdict = page.locator("#repair-verdict[data-verdict=unfinished]")
        expect(verdict).to_contain_text(body[:10], timeout=START_MILLISECONDS)
        expect(verdict).to_contain_text("Python 3.14")
    for source in (f"lazy import math\n{RIGHT}", COUNTS_OLD_TERMS.replace("return", "frozendict(); return")):
        visit(page, "write/6")
        type_all(page, source)
        visit(page, link_to("raftkv", ["cluster 3", "timeout n1", "stabilize"]))
        page.get_by_label("Core").select_option("6")
        expect(page.locator("#notice")).to_contain_text("Python 3.14")
        expect(page.locator("#invariants")).to_contain_text("have held")


def test_silence_gives_no_verdict_and_takes_no_pass_away(browser, course_url):
    with browser.new_context() as context:
        context.clock.install()
        page = open_tab(context, f"{course_url}#write/6", has_python=False)
        page.add_init_script(SILENT_WORKER)
        file = f"{lessons()[6].name}.py"
        store(page, file, {"source": RIGHT, "passed": True})
        page.reload()
        click(page, "Check")
        page.clock.run_for(60_000)
        expect(page.locator("#result.no-verdict")).to_contain_text("silent")
        assert stored(page, file)["passed"]


def test_an_upload_is_checked_so_that_its_passes_return(page):
    visit(page, "write/1")
    answers = {2: lessons()[2].answer, 6: COUNTS_OLD_TERMS, 3: lessons()[3].answer}
    page.locator("#files").set_input_files(
        [
            {"name": f"{lessons()[number].name}.py", "mimeType": "text/plain", "buffer": source.encode()}
            for number, source in answers.items()
        ]
    )
    expect(page.locator("#exercise option", has_text="passed")).to_have_count(2, timeout=START_MILLISECONDS)
    visit(page, "write/6")
    expect(page.locator("#result")).to_have_class("wrong", timeout=START_MILLISECONDS)
