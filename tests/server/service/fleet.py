"""A fleet of watchers on one prefix, which makes a node's delivery late."""

from raftkv.schema.kv import PutRequest
from raftkv.server.state.mvcc.bounds import bounds
from tests.server.state.watchers import Recorder

FLEET = 200


def add_fleet(node, size=FLEET, **options):
    """Add watchers of the prefix ``p/``, from the next revision on."""
    fleet = [Recorder(bounds(b"p/", b"p0"), node.machine.store.revision + 1, **options) for _ in range(size)]
    for watcher in fleet:
        node.watches.add(watcher)
    return fleet


def load(node, count, value=b"v"):
    """Apply puts under ``p/`` without delivering them, and return their revisions."""
    store = node.machine.store
    return [store.put(PutRequest(b"p/%d" % number, value)).header.revision for number in range(count)]


def deliver(node):
    """Deliver everything, and return the number of steps."""
    steps = 1
    while node.watches.step():
        steps += 1
    return steps
