"""Which messages the live page draws as lost, on scripted frames with a simulated clock."""

import pytest

from tests.checkout import ROOT

pytestmark = pytest.mark.e2e


class Script:
    """A ``Recording`` of n1, which sends, and n2, which receives. Each frame takes 100 ms."""

    def __init__(self, page):
        self.page, self.t = page, 0
        page.evaluate("() => { window.time = 0; performance.now = () => window.time * 1000; }")
        page.add_script_tag(path=ROOT / "raftkv/viewer/recording.js")
        page.evaluate("() => { window.recording = new Recording(); }")
        self.connect("n1", sees="n2")
        self.connect("n2", sees="n1")

    def frame(self, name, **fields):
        self.t += 0.1
        self.page.evaluate(
            """([name, frame]) => {
                window.time = frame.t;
                recording.addFrame(name, frame);
                recording.tick();
            }""",
            [name, {"t": self.t, **fields}],
        )

    def connect(self, name, sees):
        members = [{"name": "n1"}, {"name": "n2"}]
        self.frame(name, about={"begun": self.t - 1, "members": members, "sees": [sees]})

    def mark(self, name, state):
        self.page.evaluate("([name, state]) => recording.markUnreachable(name, state, '')", [name, state])

    def link(self, is_open):
        self.frame("n1", about={"sees": ["n2"] if is_open else []})

    def send(self, at=None, weight=1):
        self.frame("n1", messages=[[at or self.t, True, "n2", "AppendEntries", "the same", weight]])

    def receive(self, sender="n1", weight=1):
        self.frame("n2", messages=[[self.t, False, sender, "AppendEntries", "the same", weight]])

    def fates(self, running=("n1", "n2")):
        """Let four seconds pass, and return how each message is drawn."""
        self.t += 4
        for name in running:
            self.frame(name)
        return self.page.evaluate(
            """recording.trace.messages.map((one) =>
                one.weight < 0 ? "hidden" : ["lost", "arrived"].filter((fate) => fate in one).join())"""
        )


@pytest.fixture
def script(show):
    return Script(show(""))


def test_message_that_a_running_member_does_not_report_is_lost(script):
    script.send()
    assert script.fates() == ["lost"]


def test_message_from_a_sender_whose_name_is_unknown_is_not_lost(script):
    script.send()
    script.receive(sender="8e9e05c52164694d")
    assert script.fates() == ["hidden"]


def test_only_messages_to_a_dead_member_are_lost_around_its_restart(script):
    script.send()  # n2 dies before it reports this one
    script.mark("n2", "down")
    script.link(is_open=False)
    script.send()
    script.link(is_open=True)
    script.send()
    assert script.fates(running=["n1"]) == ["hidden", "lost", "hidden"]
    script.send()
    script.connect("n2", sees="n1")
    connected = script.t
    script.receive()
    script.send(at=connected - 0.05)  # n1's frames reach the page after those of n2
    script.send(at=connected)
    assert script.fates() == ["hidden", "lost", "hidden", "hidden", "hidden", "arrived"]


@pytest.mark.parametrize("is_pruned", [False, True])
def test_message_to_a_paused_member_is_hidden_until_it_arrives(script, is_pruned):
    script.send()
    assert script.fates(running=["n1"]) == [""]
    script.mark("n2", "paused")
    assert script.fates(running=["n1"]) == ["hidden"]
    if is_pruned:
        script.page.evaluate("dropBefore(recording.trace, 0, () => [])")
    script.frame("n2")
    script.receive()
    assert script.fates() == ["arrived"]


def test_message_whose_receipt_is_skipped_after_a_pause_stays_hidden(script):
    script.mark("n2", "paused")
    script.send()
    script.frame("n2", skipped=1)
    script.send()
    script.receive()
    assert script.fates() == ["hidden", "arrived"]


def test_message_over_a_cut_link_is_lost_also_if_its_receiver_is_paused(script):
    script.link(is_open=False)
    script.mark("n2", "paused")
    script.send()
    assert script.fates(running=["n1"]) == ["lost"]


def test_copy_that_arrives_after_a_cut_is_not_taken_for_the_lost_one(script):
    script.link(is_open=False)
    script.send()
    script.link(is_open=True)
    script.send()
    script.receive()
    assert script.fates() == ["lost", "arrived"]


def test_message_that_its_sender_reports_only_after_a_pause_is_not_lost(script):
    sent = script.t
    script.receive()
    script.fates(running=["n2"])
    script.mark("n1", "paused")
    script.send(at=sent)
    assert script.fates() == ["hidden"]


def test_lost_message_keeps_its_cross_when_its_sender_dies(script):
    script.send()
    script.mark("n1", "down")
    assert script.fates(running=["n2"]) == ["lost"]


def test_heartbeats_of_a_pause_are_not_taken_for_later_ones(script):
    script.send()
    script.send(weight=0)
    script.mark("n2", "paused")
    script.send(weight=0)
    script.receive()
    script.receive(weight=0)
    script.t += 1
    script.send(weight=0)
    script.receive(weight=0)
    assert script.fates() == ["arrived", "hidden", "hidden", "arrived"]


def test_messages_arrive_after_the_browsers_clock_has_gained_on_the_members(script):
    script.page.evaluate("() => { performance.now = () => (window.time + 4) * 1000; }")
    script.frame("n2")
    script.send()
    script.receive()
    script.receive()  # this time, the receiver's frame comes first
    script.send()
    assert script.fates() == ["arrived", "arrived"]
