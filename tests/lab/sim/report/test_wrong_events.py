"""A wrong watch event is reported as what it is: skipped, out of turn, or with wrong content."""

from types import SimpleNamespace

import pytest

from raftkv.lab.sim.api.check_watches import WatchFollower
from raftkv.schema.kv import KeyValue
from raftkv.schema.watch import Event, WatchCreateRequest, WatchRequest, WatchResponse

pytestmark = pytest.mark.slow


def put(revision, key, value=b"v"):
    return Event(kv=KeyValue(key=key, value=value, mod_revision=revision))


A, B, C = put(2, b"a"), put(3, b"b"), put(4, b"c")


def follow(request):
    return WatchFollower(SimpleNamespace(request=WatchRequest(request)), 1, [A, B, C])


@pytest.mark.parametrize(
    ("sent", "problem"),
    [
        ([A, B, C], ""),
        ([A, C], "skipped an event of revision 3 and got one of 4"),
        ([A, A], "got an event of revision 2, although 3 was next"),
        ([A, put(3, b"b", b"w")], "got a wrong event at revision 3"),
    ],
)
def test_problem_is_named(sent, problem):
    watch = follow(WatchCreateRequest(key=b"a", range_end=b"z"))
    assert watch.on_events(WatchResponse(events=sent)).split(";")[0].split(":")[0] == problem


def test_report_explains_the_revision_of_the_event_and_not_the_start_of_the_watch():
    watch = follow(WatchCreateRequest(key=b"c", start_revision=2))
    assert watch.due_revision == 4
