"""Page object for the course's site, and the check of its pictures."""

import base64
import zlib
from contextlib import contextmanager
from itertools import combinations

from playwright.sync_api import expect

from tests.page.tab import watch_errors

SITE_PATH = "a class/raft"
"""The site's path on its server. The keys of saved work contain it, also in the release fixtures."""

START_MILLISECONDS = 300_000
"""Timeout for a step that may have to wait until Python has started."""

PHONE = {"width": 390, "height": 664}
"""The viewport of a common phone, without the browser's own bars."""

HIDDEN_PARTS = """async (selectors) => {
    await new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)));
    const isInView = (element) => {
        const { left, top, width, bottom } = element.getBoundingClientRect();
        const whole = element.closest("svg") ?? element; // the shapes of a drawing may cover each other
        const isOnTop = (y) => whole.contains(document.elementFromPoint(left + width / 2, y));
        return isOnTop(top + 2) && isOnTop(bottom - 2);
    };
    return selectors.filter((selector) => {
        const drawn = [...document.querySelectorAll(selector)].filter((one) => one.getClientRects().length);
        const mayBeAbsent = selector.endsWith(".slot"); // the logs can be empty
        return drawn.length ? !drawn.every(isInView) : !mayBeAbsent;
    });
}"""

MEASURE_SERVERS = """(ring) => {
    const box = (element) => element.getBoundingClientRect().toJSON();
    return { frame: box(ring), servers: [...ring.querySelectorAll(".member .body")].map(box) };
}"""


SLOW_PYTHON = """{
    const held = [];
    let isHolding = false;
    window.unanswered = 0;
    window.holdPython = () => { isHolding = true; };
    window.releasePython = () => {
        isHolding = false;
        for (const send of held.splice(0)) send();
    };
    window.Worker = class extends Worker {
        constructor(...values) {
            super(...values);
            this.addEventListener("message", ({ data }) => {
                if (!data.pulse && !data.progress) window.unanswered = 0;
            });
        }
        postMessage(message) {
            window.unanswered = 1;
            held.push(() => super.postMessage(message));
            if (!isHolding) releasePython();
        }
    };
}"""
"""A script after which calls to Python wait from ``holdPython()`` until ``releasePython()``."""

AT_REST = """async () => {
    releasePython();
    const frame = () => new Promise((done) => requestAnimationFrame(() => setTimeout(done)));
    const isBusy = () => unanswered || document.querySelector(".view:not([hidden]) [aria-busy=true]");
    for (let quietFrames = 0; quietFrames < 2; quietFrames = isBusy() ? 0 : quietFrames + 1) await frame();
}"""

EDITOR_TEXT = """() => [...document.querySelectorAll(".view:not([hidden]) .cm-line")]
    .map((line) => line.textContent).join("\\n")"""


def misplaced_servers(ring):
    """Return what is wrong with a picture's servers: they must be inside its frame, and apart."""
    measured = ring.evaluate(MEASURE_SERVERS)
    frame, servers = measured["frame"], measured["servers"]
    problems = [] if servers else ["there is no server"]
    for number, server in enumerate(servers, 1):
        margins = [server[side] - frame[side] for side in ("left", "top")]
        margins += [frame[side] - server[side] for side in ("right", "bottom")]
        if min(margins) < 0 or server["width"] < 40:
            problems.append(f"server {number} at {server} is tiny or outside {frame}")
    for one, other in combinations(servers, 2):
        if abs(complex(one["x"] - other["x"], one["y"] - other["y"])) < one["width"] + 10:
            problems.append(f"the servers at {one} and {other} touch")
    return problems


def assert_servers_apart(ring):
    """Check a picture once the browser has painted it."""
    ring.evaluate("() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
    assert misplaced_servers(ring) == []


def hidden_parts(page, *selectors):
    """Return the selectors that match nothing, or something that is off the screen or covered."""
    return page.evaluate(HIDDEN_PARTS, selectors)


@contextmanager
def page_without_python(browser, **options):
    """Yield a new page on which Python never loads. Fail if the browser logs an error."""
    with browser.new_context(**options) as context:
        # A route would turn the browser's cache off.
        context.add_init_script("window.Worker = class { postMessage() {} }")
        page = context.new_page()
        errors = watch_errors(page)
        yield page
        assert errors == []


def open_tab(context, url, *, has_python=True):
    """Open the site in a new tab, whose Python can be held. Its ``errors`` are the browser's."""
    page = context.new_page()
    page.errors = watch_errors(page)
    page.set_default_timeout(START_MILLISECONDS)
    page.on("dialog", lambda dialog: dialog.accept())
    page.add_init_script(SLOW_PYTHON if has_python else "window.Worker = class { postMessage() {} }")
    page.goto(url)
    page.wait_for_selector(".view:visible")
    return page


def settle(page):
    """Let the Python of a tab from ``open_tab`` answer all calls."""
    page.evaluate(AT_REST)


def stored(page, name):
    """Return what the browser has saved under a name, or None."""
    key = "`raftkv ${location.pathname} ${name}`"
    return page.evaluate(f"(name) => JSON.parse(localStorage.getItem({key}))", name)


def store(page, name, value):
    key = "`raftkv ${location.pathname} ${name}`"
    page.evaluate(f"([name, value]) => localStorage.setItem({key}, JSON.stringify(value))", [name, value])


def type_all(page, source):
    page.locator(".cm-content:visible").press("ControlOrMeta+a")
    page.keyboard.insert_text(source)


def type_at_end(page, text):
    page.locator(".cm-content:visible").press("ControlOrMeta+End")
    page.keyboard.insert_text(text)


def link_to(core, script):
    """Return the address that Share makes."""
    packed = base64.urlsafe_b64encode(zlib.compress("\n".join(script).encode())).decode()
    return f"play/run/{core}/{packed.rstrip('=')}"


def shared_script(page):
    """Return the playground's moves up to the displayed one."""
    click(page, "Share")
    expect(page.locator("#shared")).to_be_visible(timeout=START_MILLISECONDS)
    script = page.text_content("#script").split("\n")
    page.keyboard.press("Escape")
    return script


def visit(page, address):
    page.evaluate(
        """(address) => new Promise((done) => {
            history.replaceState(null, "", "#leaving");
            addEventListener("hashchange", () => done(), { once: true });
            location.hash = address;
        })""",
        address,
    )


def click(page, name):
    page.get_by_role("button", name=name, exact=True).click()


def press_enter(locator):
    """Press a control as if Tab had led to it. After a click, Enter is a clicker's key."""
    locator.page.keyboard.press("Tab")
    locator.press("Enter")


def make_move(page, target, label):
    """Make a move of a challenge with the mouse. ``target`` is as in an ``Offer``."""
    cluster = page.locator("#learn-cluster")
    if "->" in target:
        source, destination = target.split()[0].split("->")
        cluster.locator(f".packet[aria-label*='from {source} to {destination}'] circle").first.click()
    elif "-" in target:
        cluster.locator(f"[data-link={target}] .target").click()
    elif target:
        cluster.locator(f"[data-member={target}] .target").click()
    if "-" not in target or "->" in target:
        click(page, label)
    expect(cluster).to_have_attribute("aria-busy", "false", timeout=START_MILLISECONDS)
