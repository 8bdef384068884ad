"""The workloads ``api`` and ``sessions``: what they draw, and which bugs their reference model finds."""

import sys
from dataclasses import replace
from random import Random

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.sim.api.generate import API_WORKLOADS, RequestGenerator
from raftkv.lab.sim.api.text import REQUESTS, parse_request, simpler_requests
from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.scenario import format_scenario, parse_scenario
from raftkv.lab.sim.search import shrink
from raftkv.lab.sim.search.generate import PROFILES, generate_scenario
from raftkv.lab.sim.search.state_tier import generate_state_scenario
from raftkv.lab.sim.search.tiers import lightened
from raftkv.lab.sim.world.world import World
from raftkv.schema import auth, kv, lease, watch
from raftkv.schema.base import Kind, fields_of
from raftkv.server.node.renewals import RenewalBatcher
from raftkv.server.service import ElectionService, KvService, LeaseService, MaintenanceService
from raftkv.server.service.concurrency import WaitQueue
from raftkv.server.service.watch import WatchStream
from raftkv.server.state.alarms import Alarms
from raftkv.server.state.auth.store import AuthStore
from raftkv.server.state.dedup import Sessions
from raftkv.server.state.leases import Leases
from raftkv.server.state.mvcc.compaction import Compactor
from raftkv.server.state.mvcc.hashing import RevisionHash
from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.mvcc.txn import TxnPlan
from raftkv.server.state.mvcc.version_table import Attachments, VersionTable
from raftkv.server.state.watch.watchers import Watcher, Watches
from tests.lab.mutation import mutate
from tests.lab.sim.cluster import one_for_each_check

pytestmark = pytest.mark.slow

# ---------------------------------------------------------------- generation


def declared(cls, found):
    """Add every field and enum value that a message can hold, at any depth."""
    for spec in fields_of(cls):
        if (cls, spec.name) not in found:
            found.add((cls, spec.name))
            if spec.kind is Kind.MESSAGE:
                declared(spec.of, found)
            elif spec.kind is Kind.ENUM:
                found.update((cls, spec.name, int(value)) for value in spec.of)


def used(message, found):
    for spec in fields_of(type(message)):
        value = getattr(message, spec.name)
        if value:
            found.add((type(message), spec.name))
        for one in value if spec.repeated else [value]:
            if spec.kind is Kind.ENUM:
                found.add((type(message), spec.name, one))
            elif spec.kind is Kind.MESSAGE and one is not None:
                used(one, found)


def test_every_request_field_and_enum_value_of_the_schema_is_drawn():
    expected, drawn, classes = set(), set(), set()
    for cls in REQUESTS.values():
        declared(cls, expected)
    for seed in range(30):
        for operation in generate_state_scenario(seed, 1).operations:
            if operation.words[0] in REQUESTS:
                request = parse_request(tuple(word for word in operation.words if word[:3] != "as="), 50)
                classes.add(type(request))
                used(request, drawn)
        if drawn >= expected and len(classes) == len(REQUESTS):
            break
    assert expected - drawn == set()
    assert classes == set(REQUESTS.values())


def test_every_request_of_the_simulated_services_has_a_verb():
    modules = (kv, lease, watch, auth)
    names = {name for module in modules for name in vars(module) if name.endswith("Request")}
    missing = names - {cls.__name__ for cls in REQUESTS.values()}
    # An envelope and an internal command.
    assert missing == {"WatchRequest", "LeaseCheckpointRequest"}


@pytest.mark.parametrize("name", API_WORKLOADS)
def test_light_run_has_sessions_and_round_trips_through_its_script(name):
    scenario = generate_scenario(1, lightened(PROFILES[name]))
    assert parse_scenario(format_scenario(scenario)) == scenario
    verbs = {operation.words[0] for operation in scenario.operations}
    assert verbs >= ({"watch", "hold", "observe", "stall"} if name == "sessions" else {"watch"})


def test_request_is_parsed_from_its_words():
    text = "txn compare{ key=a%00 target=mod mod_revision=@-2 } failure{ request_put{ value=v*3 prev_kv } }"
    assert parse_request(tuple(text.split()), 9) == kv.TxnRequest(
        [kv.Compare(target=kv.CompareTarget.MOD, key=b"a\0", mod_revision=7)],
        failure=[kv.RequestOp(request_put=kv.PutRequest(value=b"v..", prev_kv=True))],
    )


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("get a", "unknown operation 'get'"),
        ("put kee=a", "PutRequest has no field 'kee'; it has key, value"),
        ("put lease=x", "'x' is not a valid lease"),
        ("put lease=9223372036854775808", "is not a valid lease"),
        ("put value=v*99999999999", "is not a valid value"),
        ("range sort_order=up", "'up' is not a valid sort_order"),
        ("txn compare{", "braces do not match"),
        ("txn } success{", "braces do not match"),
        ("txn compare=1", "write a sub-message as"),
        ("txn success{ request_put{ } request_range{ } }", "only one field of request"),
        ("txn" + " success{ request_txn{" * 60, "nested more than"),
    ],
)
def test_invalid_request_is_explained(text, error):
    with pytest.raises(ConfigError, match=error):
        parse_request(tuple(text.split()), 1)


def test_simpler_requests_are_shorter_and_well_formed():
    generator = RequestGenerator(Random(0), auth=False, alarms=False)
    for words in [generator.request("txn") for _ in range(10)]:
        for simpler in simpler_requests(words):
            assert len(simpler) < len(words)
            assert isinstance(parse_request(simpler, 1), kv.TxnRequest)


# ---------------------------------------------------------------- bugs


def script(lines, heal=4, nodes=1, options=()):
    """Build a scenario. A line without a time is a request of c2 to n1, sent after the previous one."""
    events = [line if line.startswith("at ") else f"at 1 c2 via n1 {line}" for line in lines.split("; ")]
    members = " ".join(f"n{number}" for number in range(1, nodes + 1))
    head = ["# raftkv scenario 1", f"nodes {nodes}", "workload api", "option election-timeout 500"]
    head += [f"option {option}" for option in options]
    return parse_scenario("\n".join([*head, *events, f"heal at {heal} with {members}"]))


def break_method(monkeypatch, method, old, new):
    """Replace a piece of a method's source."""
    owner, name = method.__qualname__.split(".")
    mutate(monkeypatch, getattr(sys.modules[method.__module__], owner), name, old, new)


USERS = (
    "user-add name=root; user-grant user=root role=root; user-add name=ann; role-add name=r; "
    "user-grant user=ann role=r; role-grant name=r perm{ permType=readwrite key=a }; auth-enable"
)
RESTART = "at 2 snapshot n1; at 2.5 kill n1; at 2.6 start n1"
LAGGING = "at 2 cut n1>n3 n2>n3 for 2; at 3.2 c2 via n1 put key=a value=1"
TEN_KEYS = "txn " + " ".join(f"success{{ request_put{{ key={key} }} }}" for key in "abcdefghij")

BUGS = {
    "long read does not pin its revision": (
        (Store.open_range_as_of, "self._compactor.pin(revision)", "lambda: None"),
        script(
            f"slow 2; {TEN_KEYS}; at 2 c5 via n1 range key=a range_end=z; at 2 c2 via n1 put key=j; "
            "at 2 c2 via n1 compact revision=@",
            options=["range-slice-keys 1"],
        ),
        "model response",
    ),
    "pin is never released": (
        (RevisionHash.close, "self._dump.close()", "pass"),
        script("put key=a; hashkv"),
        "bounds",
    ),
    "compaction leaves versions behind": (
        (Compactor._prune, "if key in pruned", "if True"),
        script("put key=a; put key=a; compact revision=@"),
        "equal content",
    ),
    "freed bytes still count": (
        (VersionTable.prune, "self._forget(versions[:count])", "pass"),
        script("put key=a; put key=a; compact revision=@"),
        "equal content",
    ),
    "hash ignores its revision": (
        (Store.open_hash, "revision or self.revision", "self.revision"),
        script("put key=a; put key=b; hashkv revision=@-1"),
        "model response",
    ),
    "backup has a wrong checksum": (
        (MaintenanceService._stream_backup, "hashed.update(piece)", "pass"),
        script("put key=a; backup"),
        "model response",
    ),
    "checkpoint is not recorded": (
        (Leases.checkpoint, "self._remaining[lease] = seconds", "pass"),
        script("grant ID=1 TTL=60", options=["checkpoint-seconds 1"]),
        "equal content",
    ),
    "txn fails half way": (
        (Store.open_txn_in_slices, "plan.check(self.table, self._leases, self._check_revision)", "pass"),
        script("txn success{ request_put{ key=a } } success{ request_range{ key=a revision=9 } }"),
        "model response",
    ),
    "nested txn has a header": (
        (TxnPlan.run, "ResponseHeader())", "ResponseHeader(revision=writer.revision))"),
        script("txn success{ request_txn{ } }"),
        "model response",
    ),
    "compact revision cannot be read": (
        (Store._check_revision, "revision < self", "revision <= self"),
        script("put key=a; compact revision=@; range key=a revision=@"),
        "model response",
    ),
    "key stays attached": (
        (Attachments.move, "if held:", "if held and not lease:"),
        script("grant ID=1 TTL=60; grant ID=2 TTL=60; put key=a lease=1; put key=a lease=2"),
        "equal content",
    ),
    "keys of a lease are not listed": (
        (LeaseService.time_to_live, "request.keys and granted", "False"),
        script("grant ID=1 TTL=60; put key=a lease=1; ttl ID=1 keys"),
        "model response",
    ),
    "duplicate lease id is granted": (
        (Leases.grant, "if lease in self._granted", "if False"),
        script("grant ID=1 TTL=60; grant ID=1 TTL=70"),
        "model response",
    ),
    "stale permissions are cached": (
        (AuthStore._changed, "self._ranges.clear()", "pass"),
        script(f"{USERS}; put key=a as=ann; role-revoke role=r key=a as=root; put key=a as=ann"),
        "model response",
    ),
    "alarm is lost in a snapshot": (
        (Alarms.load, "self._raised[alarm] = None", "pass"),
        script(f"alarm action=activate alarm=nospace; {RESTART}; at 3.5 c2 via n1 alarm action=deactivate"),
        "model response",
    ),
    "restored state is wrong until it is overwritten": (
        (AuthStore.load, "self.roles = dict(map(_load_role, roles))", "self.roles = {'r': ()}"),
        script(f"{USERS}; {RESTART}; at 3.5 c2 via n1 role-delete role=r as=root"),
        "snapshot content",
    ),
    "forwarded proposal is applied twice": (
        (Sessions.admit, "return session.admit(sequence)", "return True"),
        replace(
            script("; ".join(f"at 2 c2 via n{number} put key=a" for number in (1, 2, 3)), nodes=3),
            network=parse_scenario("# raftkv scenario 1\nnetwork 1ms..2ms duplicate 90%").network,
        ),
        "model response",
    ),
    "read-only txn skips the barrier": (
        (KvService.txn, "if not is_local:", "if False:"),
        script(f"{LAGGING}; at 3.9 c5 via n3 txn success{{ request_range{{ key=a }} }}", heal=5, nodes=3),
        "linearizability",
    ),
    "filter is ignored": (
        (Watcher.select, "if self.hides_deletes", "if False"),
        script("watch key=a filters=nodelete; put key=a; delete key=a"),
        "model watch",
    ),
    "cancel is not confirmed": (
        (WatchStream._cancel, "self._watches.get(request.watch_id)", "None"),
        script("watch key=a watch_id=3; cancel watch_id=3"),
        "model watch",
    ),
    "slow watcher is forgotten": (
        (Watches._deliver, "watcher.fall_behind()", "pass"),
        script("; ".join([*["watch key=a"] * 20, "stall 2", *["put key=a"] * 12])),
        "model watch",
    ),
    "watch outlives its permission": (
        (WatchStream.replies, "self._cancel_denied()", "pass"),
        script(
            f"{USERS}; watch key=a as=ann; put key=b as=root; role-delete role=r as=root; put key=a as=root"
        ),
        "model watch",
    ),
    "keepalive does not renew": (
        (
            LeaseService.keep_alive_shared,
            "await self._batcher.renew(node.member_id, request.ID)",
            "node.machine.leases.granted(request.ID)",
        ),
        script("hold 2 1000"),
        "model response",
    ),
    "batched keepalives get each other's answers": (
        (RenewalBatcher._run, ", results, strict", ", results[::-1], strict"),
        script(
            "grant ID=1 TTL=10; grant ID=2 TTL=20; grant ID=3 TTL=30; "
            + "; ".join(f"at 2 c1{n} via n1 keepalive ID={n}" for n in (1, 2, 3))
        ),
        "model response",
    ),
    "lock does not wait": (
        (WaitQueue.wait_for_front, "while view.older is not None", "while False"),
        script("lock 2 2 release; at 1.5 c3 via n1 lock 2 1 release"),
        "model lock",
    ),
    "waiter is never woken": (
        (WaitQueue._wait_deleted, "EventType.DELETE", "EventType.PUT"),
        script("lock 2 1 abandon; at 1.5 c3 via n1 lock 2 1 release", heal=16),
        "model lock",
    ),
    "observer misses the next leader": (
        (ElectionService.observe, "break", "continue"),
        script("observe; campaign 2 1 release; at 1.5 c3 via n1 campaign 2 1000 release"),
        "model lock",
    ),
}


@pytest.mark.parametrize("name", one_for_each_check(BUGS, lambda name: BUGS[name][2]))
def test_script_passes_and_fails_with_its_bug(name, monkeypatch):
    bug, scenario, check = BUGS[name]
    result = run_scenario(scenario)
    assert result.passed, result.detail
    break_method(monkeypatch, *bug)
    monkeypatch.setattr(World, "fail", lambda *_, **__: None)  # step checks would report some bugs sooner
    result = run_scenario(scenario)
    assert result.check == check, result.detail


def test_unknown_user_is_denied_a_role():
    """A client certificate can name a user who does not exist."""
    result = run_scenario(script(f"{USERS}; role-get role=r as=nobody; user-get name=nobody as=nobody"))
    assert result.passed, result.detail


def test_watch_may_have_the_id_of_stream_wide_progress():
    result = run_scenario(script("watch key=a watch_id=-1; put key=a; progress"))
    assert result.passed, result.detail


def test_progress_does_not_go_back_while_a_revision_is_half_delivered():
    """The seed makes the stream's timer fire between the two watches' deliveries of one revision."""
    keys = ["%00", *(f"b{number}" for number in range(18))]
    puts = " ".join(f"success{{ request_put{{ key={key} }} }}" for key in keys)
    text = f"""# raftkv scenario 1
        nodes 1
        seed 1310614
        workload api
        option watch-step 1
        at 0 c200 via n1 slow 5
        at 0 c201 via n1 watch range_end=%00
        at 0.9 hung-disk n1 for 1.1
        at 0.9 c5 via n1 txn success{{ request_put{{ key=%00 }} }}
        at 0.9 c201 via n1 watch progress_notify filters=noput watch_id=-1
        at 1 c3 via n1 txn {puts}
        at 1 c201 via n1 watch range_end=z
        heal at 1.5 with n1"""
    result = run_scenario(parse_scenario(text))
    assert result.passed, result.detail


STALLED = "; ".join([USERS, "watch key=a watch_id=1 as=ann", "stall 2", *["put key=a as=root"] * 20])
"""A watch of ann whose client has stopped reading, so that the member queues its replies."""


def test_canceled_watch_gets_no_events_from_after_its_permission_was_revoked():
    lines = f"{STALLED}; role-delete role=r as=root; put key=a as=root; put key=b as=root; cancel watch_id=1"
    result = run_scenario(script(lines))
    assert result.passed, result.detail


def test_progress_does_not_cover_events_that_were_withheld():
    result = run_scenario(script(f"{STALLED}; progress; role-delete role=r as=root"))
    assert result.passed, result.detail


def test_shrinking_removes_irrelevant_fields(monkeypatch):
    break_method(monkeypatch, *BUGS["nested txn has a header"][0])
    scenario = script("put key=b; txn success{ request_put{ key=a prev_kv } } success{ request_txn{ } }")
    shrunk = shrink.shrink(scenario)
    assert [" ".join(one.words) for one in shrunk.scenario.operations] == ["txn success{ request_txn{ } }"]


@pytest.mark.parametrize("nodes", [1, pytest.param(3, marks=pytest.mark.long)])
def test_state_tier_passes_and_round_trips_through_its_script(nodes, long):
    for seed in range(10 if long else 1):
        scenario = generate_state_scenario(seed, nodes)
        assert parse_scenario(format_scenario(scenario)) == scenario
        result = run_scenario(scenario)
        assert result.passed, result.detail


@pytest.mark.long
@pytest.mark.parametrize("name", API_WORKLOADS)
@pytest.mark.parametrize("seed", range(10))
def test_correct_cluster_passes(name, seed):
    result = run_scenario(generate_scenario(seed, lightened(PROFILES[name])))
    assert result.passed, result.detail


@pytest.mark.parametrize("verb", ["defragment", "backup"])
def test_request_that_writes_a_file_may_find_the_disk_full(verb):
    result = run_scenario(script(f"at 1 full-disk n1 for 2; at 2 c1 via n1 {verb}"))
    assert result.passed, result.detail


@pytest.mark.parametrize(
    ("line", "note"),
    [
        ("put key=z as=ann", "request refused (etcdserver: permission denied)"),
        ("lock 3 1 release as=ann", "request refused (etcdserver: permission denied)"),
        (
            "grant ID=1 TTL=50 as=root; put key=z lease=1 as=root; renew 1 as=ann",
            "request refused (etcdserver:",
        ),
        ("watch key=z as=ann", "permission denied"),
        ("watch key=a as=ann; watch key=z as=ann", "permission denied"),
        ("cancel watch_id=1", "request not sent, since the client has no watch at n1"),
        ("close", "request not sent, since the client has no watch at n1"),
        ("watch key=a as=root; watch key=b as=ann", "request sent with the user and the options of"),
    ],
)
def test_line_that_did_less_than_it_says_is_noted(line, note):
    assert note in run_scenario(script(f"{USERS}; {line}")).note


def test_lines_that_succeed_are_not_noted():
    lines = f"{USERS}; put key=a as=ann; watch key=a as=ann; progress; close; lock 3 1 release as=root"
    assert run_scenario(script(lines)).note == ""


def test_member_may_stop_during_a_backup():
    lines = "at 1 backup n1 etcd; at 1.005 shutdown n1; at 1 slow-disk n1 20 for 2; put key=a"
    result = run_scenario(script(lines, options=["snapshot-write-bytes 200", "snapshot-sync-bytes 200"]))
    assert result.passed, result.detail
