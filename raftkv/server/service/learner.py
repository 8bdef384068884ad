"""What a learner answers: the rest of the API is for members that vote."""

from typing import Any

from raftkv.errors import NotSupportedForLearner
from raftkv.schema.kv import RangeRequest
from raftkv.schema.maintenance import SnapshotRequest, StatusRequest
from raftkv.server.node.node import Node

SERVED_BY_LEARNERS = (StatusRequest, SnapshotRequest)
"""Requests that a learner serves like any other member."""


def check_learner(node: Node, request: Any) -> None:
    """Raise NotSupportedForLearner if ``node`` is a learner and only voters serve ``request``.

    As in etcd, a member counts as a learner once it has applied its own addition.
    """
    if not node.is_learner or isinstance(request, SERVED_BY_LEARNERS):
        return
    if not (isinstance(request, RangeRequest) and request.serializable):
        raise NotSupportedForLearner(f"{type(request).__name__} on a learner")
