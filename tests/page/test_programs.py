"""The screens with programs in a real browser."""

import re

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from raftkv.classroom.site.program_recording import challenge_of
from raftkv.classroom.site.programs.attempts import attempt
from tests.classroom.programs import CHALLENGES, LAST_SCREEN, SCREENS
from tests.classroom.programs.unplanned import UNPLANNED
from tests.page.course import PHONE, START_MILLISECONDS, click, make_move, page_without_python, visit
from tests.page.tab import PROJECTOR, assert_on_first_screen, watch_errors

pytestmark = pytest.mark.e2e


@pytest.fixture
def page(course_page):
    return course_page


def open_screen(page, address):
    """Open a screen as if for the first time."""
    page.evaluate(
        "(id) => Object.keys(localStorage).forEach((key) => key.endsWith(id) && delete localStorage[key])",
        address,
    )
    visit(page, f"learn/{address}")
    expect(page.locator("#screen-title")).to_have_text(SCREENS[address].title)
    expect(page.locator("#programs .listing").first).to_be_visible()


def make_moves(page, address, moves):
    for turn, move in enumerate(moves):
        expect(page.locator("#lesson .won")).to_have_count(0)
        offers = attempt(challenge_of(CHALLENGES[address]), moves[:turn])["offers"]
        make_move(page, "", next(offer["label"] for offer in offers if offer["move"] == move))


def assert_whole(page):
    """Check that the picture needs no scrolling."""
    assert page.locator("#programs").evaluate("(one) => one.scrollHeight - one.clientHeight") <= 1


def try_repair(page, source):
    page.locator("#repair-editor .cm-content").click()
    page.keyboard.press("Control+a")
    page.keyboard.insert_text(source)
    click(page, "Try to break it")
    expect(page.locator("#learn-cluster")).to_have_attribute("aria-busy", "false", timeout=START_MILLISECONDS)
    return page.locator("#repair-verdict")


@pytest.mark.parametrize(
    ("address", "moves"),
    [(address, screen.task.solution) for address, screen in CHALLENGES.items()]
    + [(address, UNPLANNED[address].split("; ")) for address in ("etcd/4", "controllers/2")],
    ids=lambda value: value if isinstance(value, str) else value[0],
)
def test_challenge_is_won_by_clicks_and_the_same_moves_fail_on_the_repair(page, address, moves):
    open_screen(page, address)
    make_moves(page, address, moves)
    expect(page.locator("#lesson .won")).to_contain_text("You broke it!")
    expect(page.locator("#programs .harm")).to_be_visible()
    frames = attempt(challenge_of(CHALLENGES[address]), moves)["film"]["frames"]
    expect(page.locator("#run-log li")).to_have_text([frame["caption"] for frame in frames[1:]])
    assert_whole(page)
    click(page, "Show the repair \u2192")
    expect(page.locator("#programs .difference .added").first).to_be_visible()
    assert_whole(page)
    click(page, "Repeat my moves on it \u2192")
    expect(page.locator("#lesson .saved")).to_contain_text("The same moves do no harm now.")
    expect(page.locator("#run-log li").last).to_have_attribute("aria-current", "step")
    expect(page.locator("#programs .harm")).to_have_count(0)
    assert_whole(page)


def test_a_remote_leads_through_every_screen_and_each_picture_fits(page):
    for address in reversed(SCREENS):
        open_screen(page, address)
    for address, screen in SCREENS.items():
        if page.locator("#screen-title").inner_text() == "What you found out":
            page.keyboard.press("PageDown")
        presses = len(screen.task.solution) + 2 if screen.task else len(screen.steps) + bool(screen.choices)
        for _ in range(presses + 1):
            expect(page.locator("#screen-title"), address).to_have_text(screen.title)
            assert_whole(page)
            assert_on_first_screen(page, "#learn-next")
            page.keyboard.press("PageDown")
        expect(page.locator("#screen-title")).not_to_have_text(screen.title)


def test_hints_undo_and_a_reload(page):
    open_screen(page, "etcd/2")
    click(page, "Hint")
    make_moves(page, "etcd/2", ["step Ann", "step Ann", "run"])
    expect(page.locator("#lesson .miss")).to_contain_text("The goal is out of reach now.")
    make_move(page, "", "Undo")
    page.reload()
    expect(page.locator("[data-program=Ann]")).to_contain_text('returns "booked"', timeout=START_MILLISECONDS)
    expect(page.locator("[data-program=Bob]")).to_contain_text("is ready")
    expect(page.locator("#lesson .hint")).to_have_count(1)
    click(page, "Show me")
    expect(page.locator("#lesson .won")).to_contain_text("That breaks it.", timeout=START_MILLISECONDS)


def test_the_editor_plays_a_failing_schedule_accepts_a_repair_and_keeps_it(page):
    programs = CHALLENGES["watches/4"].programs
    open_screen(page, "watches/4")
    click(page, "Edit the program")
    expect(try_repair(page, programs.setup.source)).to_contain_text("This schedule breaks it.")
    expect(page.locator("#programs .harm")).to_contain_text("The cache has app/debug")
    page.locator("#run-log button").first.click()
    expect(page.locator("#learn-caption")).to_contain_text("Cache reads app/")
    click(page, "Edit again")
    expect(try_repair(page, programs.repaired)).to_contain_text("No schedule broke it. The search tried")
    page.locator("#repair-editor .cm-content").click()
    for key in ("ArrowLeft", "PageDown", "Control+End", " ", "#"):
        page.keyboard.press(key)
    expect(page.locator("#repair-verdict")).to_have_text(re.compile("^You have changed the program[^.]*.$"))
    click(page, "Back to the challenge")
    click(page, "Edit the program")
    expect(page.locator("#repair-editor .cm-line").last).to_contain_text("event.value #")


def test_reset_of_a_repair_asks_first_and_removes_the_verdict_with_its_mark(page):
    open_screen(page, "etcd/2")
    click(page, "Edit the program")
    try_repair(page, "an evening of work")
    page.evaluate(
        "() => { const ask = confirm; window.confirm = () => { window.confirm = ask; return false; }; }"
    )
    click(page, "Reset")
    expect(page.locator("#repair-editor")).to_contain_text("an evening of work")
    expect(page.locator("#repair-editor .blamed")).to_have_count(1)
    click(page, "Reset")
    expect(page.locator("#repair-editor")).to_contain_text("async def book")
    expect(page.locator("#repair-editor .blamed, #repair-verdict p")).to_have_count(0)


@pytest.mark.parametrize(
    ("body", "text", "is_marked"),
    [
        ("return (", "Python cannot read line 2", True),
        ("return seet", "NameError: name 'seet' is not defined", True),
        ("while True: pass", "it runs for ever without an `await`", True),
        ("client.put('seat', name)", "lacks its `await`", True),
        ("import logging, secrets; logging.info(secrets.token_hex()); 1 / 0", "ZeroDivisionError", True),
        ("sum(range(10**18))", "No verdict. Python was silent", False),
        ("await client.put('seat', '<img src=x>'); return '<img src=x>'", "This schedule breaks it", False),
    ],
)
def test_a_mistake_in_the_editor_gets_a_message(page, body, text, is_marked):
    open_screen(page, "etcd/2")
    click(page, "Edit the program")
    expect(try_repair(page, f"async def book(client, name):\n    {body}")).to_contain_text(text)
    expect(page.locator("#repair-editor .blamed")).to_have_count(int(is_marked))
    expect(page.locator("#learn-view img")).to_have_count(0)


def test_what_a_program_prints_or_logs_is_in_the_picture_and_in_the_list_of_steps(page):
    open_screen(page, "etcd/2")
    click(page, "Edit the program")
    output = (
        "    import datetime, logging; print('<b>', name); logging.warning(datetime.datetime.now().year)\n"
    )
    try_repair(page, CHALLENGES["etcd/2"].programs.setup.source.replace("    if", f"{output}    if"))
    expect(page.locator("[data-program=Bob] .output")).to_contain_text(["<b> Bob", "WARNING: 19"])
    expect(page.locator("#run-log li").first).to_contain_text("Ann prints \u201c<b> Ann\u201d. Ann logs")


@pytest.mark.parametrize(("changed", "state"), [("repaired", "is cut off"), ("start", "is running")])
def test_saved_moves_outlast_a_change_of_the_repair_but_not_of_the_start(page, changed, state):
    open_screen(page, "leases/2")
    make_moves(page, "leases/2", ["cut Web"])
    page.evaluate(
        """(changed) => {
            const key = Object.keys(localStorage).find((one) => one.endsWith("screen leases/2"));
            const work = JSON.parse(localStorage[key]);
            const version = JSON.stringify({ ...JSON.parse(work.version), [changed]: "as it was" });
            localStorage[key] = JSON.stringify({ ...work, version });
        }""",
        changed,
    )
    visit(page, "learn/leases/2")
    expect(page.locator("#learn-cluster")).to_have_attribute("aria-busy", "false")
    expect(page.locator("[data-program=Web]")).to_contain_text(state)


def test_the_course_ends_with_the_rules_of_part_two_and_a_program(page):
    visit(page, "learn/controllers/5")  # the address of this chapter's summary in 0.5.0
    expect(page.locator("#screen-title")).to_have_text(LAST_SCREEN.title)
    links = page.locator("#screen-text a[href^='#learn/']")
    assert links.evaluate_all("(all) => all.map((one) => one.hash.slice('#learn/'.length))") == [*CHALLENGES]
    assert f"```python\n{page.locator('#screen-text pre').text_content()}```" in LAST_SCREEN.text
    for address in SCREENS:
        if address.startswith("controllers/"):
            open_screen(page, address)
    visit(page, "learn/controllers/5")
    click(page, "All chapters \u2192")
    expect(page.locator("#path li").last).to_have_class("done")


@pytest.mark.parametrize("has_https", [True, False])
def test_one_click_copies_the_last_screens_program(browser, course_url, has_https):
    with page_without_python(browser, permissions=["clipboard-read", "clipboard-write"]) as page:
        page.goto(f"{course_url}#learn/controllers/end")
        page.evaluate("window.clipboard = navigator.clipboard")
        if not has_https:
            page.evaluate("delete Navigator.prototype.clipboard")
        expect(page.locator("#screen-text .tok-keyword").first).to_have_text("import")
        click(page, "Copy")
        expect(page.get_by_role("button", name="Copied")).to_be_visible()
        assert f"```python\n{page.evaluate('clipboard.readText()').rstrip()}\n```" in LAST_SCREEN.text


def test_the_install_sheet_closes_onto_the_last_screen_which_has_no_link_to_a_missing_manual(page):
    visit(page, "learn/controllers/end")
    page.locator("#screen-text a[href='#install']").first.click()
    expect(page.locator("#install .run")).to_contain_text(["python web.py", "uv run", "pipx environment"])
    expect(page.locator("#install a:not([href]):visible")).to_have_count(0)
    click(page, "Close")
    expect(page.locator("#screen-title")).to_be_visible()
    assert page.url.endswith("#learn/controllers/end")
    page.locator("#screen-text a[href='#install']").first.click()
    page.go_back()
    expect(page.locator("#install")).to_be_hidden()
    assert page.url.endswith("#learn/controllers/end")
    for name in ("recipes", "drills"):
        expect(page.locator(f"a[href='#{name}']")).to_have_count(0)
        expect(page.locator("#screen-text")).to_contain_text(f"docs/{name}.md")


def test_on_a_phone_the_caption_the_buttons_and_the_outcome_are_in_view(page):
    page.set_viewport_size(PHONE)
    open_screen(page, "locks/2")
    solution = CHALLENGES["locks/2"].task.solution
    make_moves(page, "locks/2", solution[:2])
    for part in ("#learn-caption", "#learn-moves", "#programs .store"):
        expect(page.locator(part)).to_be_in_viewport(ratio=0.99)
    click(page, "Start over")
    make_moves(page, "locks/2", solution)
    for part in ("#learn-caption", "#programs .harm", "#lesson .won"):
        expect(page.locator(part)).to_be_in_viewport(ratio=0.99)
    assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]
    click(page, "Repair it yourself")
    expect(try_repair(page, "async def invoice(client):\n    return (")).to_be_in_viewport(ratio=0.99)


def test_on_a_phone_a_line_that_wraps_stays_inside_its_block(page):
    page.set_viewport_size(PHONE)
    open_screen(page, "controllers/2")
    page.click("#unfold")
    click(page, "Edit the program")
    rows = page.locator("#repair-editor .cm-line", has_text="event.key.replace").evaluate(
        """(line) => [...line.querySelectorAll("span")].flatMap((one) => [...one.getClientRects()])
            .map(({ x, y }) => [Math.round(y), x])"""
    )
    assert max(rows)[0] > min(rows)[0]
    assert min(x for _, x in rows) == min(rows)[1]


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_the_picture_and_the_editor_are_accessible(page, scheme):
    page.emulate_media(color_scheme=scheme)
    try:
        open_screen(page, "watches/4")
        make_moves(page, "watches/4", CHALLENGES["watches/4"].task.solution)
        for button in ("Show the repair \u2192", "Repeat my moves on it \u2192", "Repair it yourself"):
            assert Axe().run(page).generate_report() == "Found 0 accessibility violations:\n"
            click(page, button)
        expect(page.locator("#repair-editor .cm-line").first).to_be_visible()
        assert Axe().run(page).generate_report() == "Found 0 accessibility violations:\n"
    finally:
        page.emulate_media(color_scheme="light")


def test_part_one_loads_nothing_of_the_programs_and_the_front_page_leads_to_them(browser, course_url):
    with browser.new_context(viewport=PROJECTOR) as context:
        urls = []
        context.on("request", lambda request: urls.append(request.url))
        page = context.new_page()
        errors = watch_errors(page)
        page.goto(f"{course_url}#learn/copies/3")
        page.wait_for_selector("body[data-python=ready]", timeout=START_MILLISECONDS)
        visit(page, "")
        assert [url for url in urls if "programs" in url or "repair" in url] == []
        page.locator("#path summary").last.click()
        page.locator("#path details").last.get_by_role("link").first.click()
        expect(page.locator("#programs")).to_contain_text("async def greet")
        assert page.url.endswith("#learn/etcd/1")
        assert any("programs.json" in url for url in urls)
        page.goto(f"{course_url}#learn/watches/99")
        page.reload()  # a summary needs them too
        expect(page.locator("#programs .added")).to_contain_text("cache =")
        assert errors == []


def test_a_copy_of_the_repair_has_no_signs_and_no_removed_lines(page):
    open_screen(page, "locks/2")
    while not page.locator("#programs .removed").count():
        page.keyboard.press("PageDown")
    copied = page.locator("#programs .listing").first.evaluate(
        "(listing) => (getSelection().selectAllChildren(listing), getSelection().toString())"
    )
    lines = [line for line in copied.splitlines() if line.strip()]
    assert lines == CHALLENGES["locks/2"].programs.repaired.splitlines()
