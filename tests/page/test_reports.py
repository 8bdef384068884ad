"""The chaos report and the class page in a real browser."""

from itertools import combinations
from pathlib import Path

import pytest
from playwright.sync_api import expect

from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading.class_page import class_page
from raftkv.classroom.grading.judge import Grade
from raftkv.classroom.grading.roster import Student
from raftkv.lab.chaos.interface import UNFINISHED
from raftkv.lab.chaos.report.page import render
from raftkv.lab.chaos.report.report_data import document
from tests.lab.chaos.records import a_broken_lock_record, a_failed_record, a_record
from tests.page.tab import assert_on_first_screen

pytestmark = pytest.mark.e2e

LABELS = """() => [...document.querySelectorAll(".fault-label")].map((one) => one.getBoundingClientRect())
    .map(({ left, right, top }) => [left, right, top])"""


@pytest.mark.parametrize(("count", "labels"), [(12, 12), (400, 1)], ids=["each fault", "each kind"])
def test_every_fault_is_labelled_and_no_labels_collide(show, count, labels):
    record = a_record("n1")
    record.faults = [
        record.faults[0]._replace(begun=4 * i / count, ended=4 * i / count + 0.01) for i in range(count)
    ]
    page = show(render(document(record, Path("run"))))
    boxes = page.evaluate(LABELS)
    assert len(boxes) == labels and all(right <= 1280 for _, right, _ in boxes)
    assert all(a[2] != b[2] or a[1] <= b[0] or b[1] <= a[0] for a, b in combinations(boxes, 2))
    assert_on_first_screen(page, "#picture", "#legend")


def test_the_fault_during_which_a_run_failed_is_not_drawn_as_one_without_effect(show):
    record = a_failed_record()
    futile = record.faults[0]._replace(effects=())
    record.faults = [futile, futile._replace(begun=3.0, ended=4.0, error=UNFINISHED)]
    page = show(render(document(record, Path("run"))))
    expect(page.locator("#picture .fault.nothing")).to_have_count(1)
    expect(page.locator("#faults")).not_to_contain_text("failed")


def test_latency_plot_follows_the_selected_kind_and_the_pointer(show):
    record = a_record()
    record.operations[3] = record.operations[3]._replace(outcome="fail")
    page = show(render(document(record, Path("run"))))
    expect(page.locator("#picture .point.fail")).to_have_count(1)
    page.locator("#kind").select_option("write")
    expect(page.locator("#picture .point.fail")).to_have_count(0)
    page.locator("#picture").hover()
    expect(page.locator("#readout")).to_contain_text("5 ok, ")


def test_broken_lock_opens_on_its_holds_and_an_older_document_still_renders(show):
    found = document(a_broken_lock_record(), Path("run"))
    page = show(render(found))
    assert_on_first_screen(page, "#holds")
    expect(page.locator(".hold.broken")).to_have_count(2)
    expect(page.locator("#holds-text")).to_contain_text("Both held it for 500.0 ms")
    page = show(render({key: value for key, value in found.items() if key not in ("holds", "points")}))
    expect(page.locator("#picture .p50")).to_be_attached()


def test_a_broken_rule_that_no_client_noticed_is_shown_as_a_warning(show):
    record = a_record()
    rule = {"statement": "Vote once.", "source": "§5.2", "node": "n3", "time": 1, "detail": "two votes"}
    record.facts["unnoticed_rule"] = rule | {"evidence": ["<b>n3</b> -> n1"]}
    page = show(render(document(record, Path("run"))))
    expect(page.locator("#warning")).to_be_visible()
    expect(page.locator("#warning")).to_contain_text("<b>n3</b> -> n1")


def test_the_story_is_text_and_the_labels_of_unanswered_requests_do_not_collide(show):
    record = a_failed_record("a long request " * 5)
    record.operations = [one._replace(returned=None, outcome="unknown") for one in record.operations]
    record.facts["story"] = ["<b>n1</b> is cut off"]
    page = show(render(document(record, Path("run"))))
    expect(page.locator("#story")).to_contain_text("<b>n1</b> is cut off")
    boxes = page.evaluate(LABELS.replace(".fault-label", "#wrong rect + text"))
    expect(page.locator(".op.named")).to_have_count(1)
    expect(page.locator(".op.wrong")).to_have_count(0)  # no check has named a wrong answer
    assert len(boxes) > 10
    assert all(a[2] != b[2] or a[1] <= b[0] or b[1] <= a[0] for a, b in combinations(boxes, 2))


def a_class():
    """Return twelve fictional students with long names, graded on every exercise."""
    students = [
        Student(f"student-{i}@students.example.edu", f"Student {i} " + "Longname" * (i % 5), Path())
        for i in range(12)
    ]
    results = [(4, ""), (4, ""), (0, "vote_for_up_to_date_log"), (4, ""), (0, "")]
    return [
        (
            one,
            [
                Grade(one, n, "", results[(i + n) % 5][0], 4, results[(i + n) % 5][1], "§3.4")
                for n in lessons()
            ],
        )
        for i, one in enumerate(students)
    ]


def test_class_page_fits_every_exercise_and_explains_a_cell(show):
    page = show(class_page(a_class(), lambda grade: "the reason", []))
    assert_on_first_screen(page, "#grades thead", "#grades tbody tr")
    page.locator(".wrong summary").first.press("Enter")
    expect(page.locator("details[open] div")).to_contain_text("vote_for_up_to_date_logthe reason")
    assert_on_first_screen(page, "details[open] div")
