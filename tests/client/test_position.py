"""The position of a watch, tested without a connection."""

import pytest

from raftkv.client import Compacted, FutureRevision, LeaseLost, StoreReplaced, WatchCanceled, WrongAnswer
from raftkv.client.position import Position
from raftkv.client.tenure import Claim
from raftkv.schema.kv import KeyValue, RangeRequest, RangeResponse, ResponseHeader
from raftkv.schema.watch import Event, WatchCreateRequest, WatchResponse


def header(revision: int, cluster: int = 7) -> ResponseHeader:
    return ResponseHeader(cluster_id=cluster, revision=revision)


def created(revision: int, cluster: int = 7) -> WatchResponse:
    return WatchResponse(header=header(revision, cluster), created=True)


def brings(*revisions: int, fragment: bool = False) -> WatchResponse:
    events = [Event(kv=KeyValue(key=b"k", mod_revision=revision)) for revision in revisions]
    return WatchResponse(header=header(99), events=events, fragment=fragment)


def begun(start: int = 0, now: int = 5) -> Position:
    position = Position(WatchCreateRequest(key=b"k", start_revision=start))
    position.request()
    assert position.take(created(now)) == []
    return position


def resumes_at(position: Position) -> int:
    create = position.request().create_request
    assert create is not None
    return create.start_revision


def taken(position: Position, *replies: WatchResponse) -> list[int]:
    return [event.revision for reply in replies for event in position.take(reply)]


def test_live_watch_resumes_after_its_creation_revision() -> None:
    assert resumes_at(Position(WatchCreateRequest(key=b"k"))) == 0
    assert resumes_at(begun(now=5)) == 6


def test_creation_does_not_skip_requested_history() -> None:
    assert resumes_at(begun(start=2, now=5)) == 2


def test_watch_resumes_after_the_last_event() -> None:
    position = begun(start=2)
    assert taken(position, brings(2, 2, 4), brings(7)) == [2, 2, 4, 7]
    assert resumes_at(position) == 8


def test_progress_notification_advances_the_position() -> None:
    position = begun()
    assert taken(position, WatchResponse(header=header(50))) == []
    assert resumes_at(position) == 51
    position.take(created(60))
    assert resumes_at(position) == 51


def test_progress_does_not_rewind_a_future_watch() -> None:
    position = begun(start=100, now=5)
    position.take(WatchResponse(header=header(50)))
    assert resumes_at(position) == 100


def test_stream_wide_progress_is_ignored() -> None:
    """Before 3.5.8, etcd sends it even if history is still outstanding."""
    position = begun(start=2)
    position.take(WatchResponse(header=header(50), watch_id=-1))
    assert resumes_at(position) == 2


def test_fragments_are_buffered_until_the_last_one() -> None:
    position = begun(start=2)
    assert taken(position, brings(2, 3, fragment=True), brings(3, fragment=True)) == []
    assert taken(position, brings(3, 4)) == [2, 3, 3, 3, 4]
    assert resumes_at(position) == 5


def test_incomplete_fragments_are_dropped_on_reconnect() -> None:
    position = begun(start=2)
    assert taken(position, brings(2, 3, fragment=True)) == []
    assert resumes_at(position) == 2
    assert taken(position, created(5), brings(2, 3)) == [2, 3]


@pytest.mark.parametrize("revisions", [(4,), (3, 4), (6, 5)])
def test_repeated_or_reordered_events_are_rejected(revisions: tuple[int, ...]) -> None:
    position = begun(start=2)
    position.take(brings(2, 4))
    with pytest.raises(WrongAnswer, match="arrived out of order"):
        position.take(brings(*revisions))


def test_response_from_another_cluster_is_rejected() -> None:
    position = begun()
    position.request()
    with pytest.raises(WrongAnswer, match="began in cluster 7, and this is 8"):
        position.take(created(5, cluster=8))


@pytest.mark.parametrize("revision", [0, 30])
def test_compaction_ends_the_watch(revision: int) -> None:
    reason = "" if revision else "etcdserver: mvcc: required revision has been compacted"
    reply = WatchResponse(header=header(0), canceled=True, compact_revision=revision, cancel_reason=reason)
    with pytest.raises(Compacted) as raised:
        begun(start=2).take(reply)
    assert raised.value.revision == revision


def test_cancelled_watch_reports_the_reason() -> None:
    refused = WatchResponse(
        header=header(5), created=True, canceled=True, watch_id=-1, cancel_reason="no permission"
    )
    with pytest.raises(WatchCanceled, match="no permission"):
        Position(WatchCreateRequest(key=b"k")).take(refused)


def test_unknown_event_type_is_rejected() -> None:
    with pytest.raises(WrongAnswer, match="unknown type 7"):
        begun().take(WatchResponse(header=header(9), events=[Event(type=7)]))


def stored(revision: int, *kvs: KeyValue, cluster: int = 7) -> RangeResponse:
    return RangeResponse(header=header(revision, cluster), kvs=list(kvs))


DELIVERED = KeyValue(key=b"k", mod_revision=6)


@pytest.mark.parametrize(
    ("outcome", "evidence"),
    [
        (stored(99, DELIVERED, cluster=8), "began in cluster 7"),
        (stored(98, DELIVERED), "went back from revision 99 to 98"),
        (FutureRevision(400, 11, "future"), "had reached revision 99"),
        (stored(200), "revision 6 is no longer"),
        (stored(200, KeyValue(key=b"k", mod_revision=6, value=b"other")), "revision 6 is no longer"),
    ],
)
def test_watch_does_not_resume_in_another_history(outcome, evidence) -> None:
    position = begun()
    position.take(brings(6))
    assert position.check() == RangeRequest(key=b"k", revision=6)
    with pytest.raises(StoreReplaced, match=evidence):
        position.verify(outcome)


def test_watch_whose_last_event_was_compacted_checks_only_the_revision() -> None:
    position = begun()
    position.take(brings(6))
    position.verify(Compacted(400, 11, "compacted"))
    assert position.check() == RangeRequest(key=b"k", count_only=True)
    position.verify(stored(99))
    assert position.check() is None


def test_claim_is_confirmed_again_even_if_its_first_stream_never_started():
    def queue(first):
        return RangeResponse(header=ResponseHeader(revision=9), kvs=[KeyValue(key=first, create_revision=3)])

    claim = Claim(b"q/mine", 5)
    position = claim.confirm(queue(b"q/mine"))
    assert position.check() is None
    position.request()
    assert position.check() is claim.read
    with pytest.raises(LeaseLost, match="restored"):
        position.verify(queue(b"q/older"))
