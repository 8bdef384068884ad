"""The default campaign sends every method of the API, and the checks require each refusal."""

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.sim.api.store_model import StoreModel
from raftkv.lab.sim.api.text import parse_request
from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.search.campaign import Job, run_seed
from raftkv.lab.sim.search.tiers import DEFAULT_SEED_COUNT, Tier
from raftkv.lab.sim.world import wire
from raftkv.schema.health import HealthCheckResponse, ServingStatus
from raftkv.schema.kv import PutRequest
from raftkv.schema.methods import METHODS
from raftkv.server.api import admission
from raftkv.server.api.grpc.calls import GrpcCalls
from raftkv.server.service import ElectionService, KvService, LeaseService, health, maintenance
from raftkv.server.service.auth import AuthService
from raftkv.server.service.cluster import ClusterService
from raftkv.server.service.lock import LockService
from tests.lab.mutation import mutate
from tests.lab.sim.test_api_workloads import TEN_KEYS, USERS, script

pytestmark = pytest.mark.slow


def test_dense_seeds_of_the_default_campaign_send_every_method(monkeypatch):
    unsent, headers_of = set(METHODS), wire.headers_of
    monkeypatch.setattr(wire, "headers_of", lambda *call: (unsent.discard(call[0]), headers_of(*call))[1])
    for seed in range(DEFAULT_SEED_COUNT):
        if unsent and Job().plan(seed).tier is Tier.STATE:
            result = run_seed(Job(), seed)
            assert result.passed, f"seed {seed}: {result.detail}"
    assert not unsent


def edited(owner, name, old, new):
    return lambda monkeypatch: mutate(monkeypatch, owner, name, old, new)


def replaced(owner, name, value):
    return lambda monkeypatch: monkeypatch.setattr(owner, name, value)


async def always_serving(_request):
    return HealthCheckResponse(ServingStatus.SERVING)


async def always_serving_stream(request):
    yield await always_serving(request)


async def no_check(*_):
    return None


LEASE = "grant ID=1 TTL=60"
ELECTED = f"{LEASE}; proclaim leader{{ key=a/1 lease=1 }} value=v"
RESPONSE, UNSAFE = "model response", "unsafe request accepted"
NO_ADMISSION_CHECK = replaced(admission, "authorize", lambda *_: None)

BUGS = {
    "streamed range counts only its last chunk": (
        script(f"{TEN_KEYS}; range-stream key=a range_end=z", options=["range-slice-keys 2"]),
        edited(KvService, "range_stream", "count + left", "len(kvs) + left"),
        RESPONSE,
    ),
    "streamed range needs no permission": (
        script(f"{USERS}; range-stream key=z as=ann"),
        edited(KvService, "range_stream", "self._authorize_read(request)", "pass"),
        RESPONSE,
    ),
    "streamed range is sorted": (
        script("range-stream key=a sort_order=descend"),
        edited(KvService, "range_stream", "check_range_stream", "check_range"),
        RESPONSE,
    ),
    "member list is empty": (
        script("member-list"),
        edited(ClusterService, "member_list", "self._node.members()", "[]"),
        RESPONSE,
    ),
    "linearizable member list is empty": (
        script("member-list linearizable"),
        edited(ClusterService, "member_list", "self._node.machine.membership.members()", "[]"),
        RESPONSE,
    ),
    "member list needs no user": (script(f"{USERS}; member-list"), NO_ADMISSION_CHECK, RESPONSE),
    "downgrade needs no root": (
        script(f"{USERS}; downgrade version=3.4 as=ann"),
        NO_ADMISSION_CHECK,
        RESPONSE,
    ),
    "any downgrade is valid": (
        script("downgrade version=3.3"),
        replaced(maintenance, "check_downgrade", no_check),
        RESPONSE,
    ),
    "any service is healthy": (
        script("health service=x"),
        replaced(health, "check", always_serving),
        RESPONSE,
    ),
    "any watched service is healthy": (
        script("health-watch service=x"),
        replaced(health, "watch", always_serving_stream),
        RESPONSE,
    ),
    "leader of another election": (
        script(f"{ELECTED}; leader name=b"),
        edited(ElectionService, "leader", "request.name", "b'a'"),
        RESPONSE,
    ),
    "former leader may proclaim": (
        script(f"{ELECTED}; proclaim leader{{ key=a/1 rev=@create+1 lease=1 }}"),
        edited(ElectionService, "_replace", "not response.succeeded", "False"),
        RESPONSE,
    ),
    "resignation names another key": (
        script(f"{ELECTED}; resign leader{{ key=a/1 rev=@create }}"),
        edited(ElectionService, "_resign", "leader.key", "leader.name + b'/'"),
        "durability",
    ),
    "unlock deletes a range": (
        script("unlock key=a/1"),
        edited(LockService, "unlock", "request.key", "request.key, b'z'"),
        "durability",
    ),
    "long password is cut": (
        script(f"user-add name=ann password={'p' * 73}"),
        edited(AuthService, "_hash", "raise PasswordTooLong", "pass"),
        RESPONSE,
    ),
    "write is a byte too large": (
        script("put key=a value=*679", options=["max-request-bytes 700"]),
        edited(KvService, "put", "check_proposal(size,", "check_proposal(size - 1,"),
        RESPONSE,
    ),
    "write of the largest size is refused": (
        script("put key=a value=*678", options=["max-request-bytes 700"]),
        edited(KvService, "put", "check_proposal(size,", "check_proposal(size + 1,"),
        RESPONSE,
    ),
    "oversized message is read": (
        script("revoke ID=1; role-get role=" + "r" * 530_000, options=["max-request-bytes 700"]),
        edited(GrpcCalls, "__init__", "+ MESSAGE_OVERHEAD_BYTES", "+ 2 * MESSAGE_OVERHEAD_BYTES"),
        RESPONSE,
    ),
    "keys of a lease are shown while others write": (
        script(
            f"{LEASE}; put key=z lease=1; {USERS}; at 2 c5 via n1 put key=b as=root; "
            "at 2.0005 c2 via n1 ttl ID=1 keys as=ann; at 2 c8 via n1 put key=c as=root",
            nodes=3,
        ),
        replaced(LeaseService, "_check_keys", no_check),
        RESPONSE,
    ),
    "transfer needs no root": (script(f"{USERS}; at 2 move-leader n1 n1 as=ann"), NO_ADMISSION_CHECK, UNSAFE),
    "member change needs no root": (
        script(f"{USERS}; at 2 member n1 update n1 as=ann"),
        NO_ADMISSION_CHECK,
        UNSAFE,
    ),
    "peer URL is not validated": (
        script("at 2 member n1 update n1 bad-url"),
        edited(ClusterService, "member_update", "parse_peer_urls(", "tuple("),
        UNSAFE,
    ),
}


@pytest.mark.parametrize("name", BUGS)
def test_bug_is_found_and_right_code_passes(name, monkeypatch):
    scenario, plant, check = BUGS[name]
    result = run_scenario(scenario)
    assert result.passed, result.detail
    plant(monkeypatch)
    assert run_scenario(scenario).check == check


@pytest.mark.parametrize(
    ("text", "number"), [("@", 9), ("@compact+1", 3), ("@create", 2), ("@mod-1", 3), ("@version", 3)]
)
def test_a_number_may_be_relative_to_the_state(text, number):
    store = StoreModel()
    for _ in range(3):
        store.put(PutRequest(b"a"))
    store.compact(2)
    assert parse_request(("range", "key=a", f"revision={text}"), 9, store).revision == number


@pytest.mark.parametrize(
    ("text", "error"), [("range revision=@last", "not a valid revision"), ("proclaim leader{ }", "a lease")]
)
def test_a_request_that_cannot_be_checked_is_refused(text, error):
    with pytest.raises(ConfigError, match=error):
        parse_request(tuple(text.split()), 1)
