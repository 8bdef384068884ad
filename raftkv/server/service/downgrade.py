"""What can be said of a downgrade: raftkv has one version of what it stores, so there is none to go back to.

The checks and their order are etcd 3.5.1's, so that who only asks gets its answers.
"""

import re
from collections.abc import Awaitable, Callable

from raftkv.errors import (
    DowngradeImpossible,
    InvalidDowngradeTarget,
    NoDowngrade,
    UnknownAction,
    WrongVersionFormat,
)
from raftkv.schema.maintenance import DowngradeAction, DowngradeRequest

CLUSTER_VERSION = "3.5.0"
"""The lowest API version among the members, in the form that etcd reports it."""

DOWNGRADE_TARGET = (3, 4)
"""The previous minor version: the only one to which etcd would allow a downgrade."""

_NUMBER = r"([0-9]{1,19})"
_IDENTIFIERS = r"(?:[0-9A-Za-z-]+(?:\.[0-9A-Za-z-]+)*)?"
_SEMVER = re.compile(rf"{_NUMBER}\.{_NUMBER}(?:\.{_NUMBER}(?:-{_IDENTIFIERS})?(?:\+{_IDENTIFIERS})?)?")
_MAX_INT64 = 2**63 - 1


async def check_downgrade(request: DowngradeRequest, barrier: Callable[[], Awaitable[None]]) -> None:
    """Validate a downgrade request, with the checks of etcd 3.5.1 in the same order.

    raftkv has only one storage version, so a downgrade can be validated but never started. Raises
    WrongVersionFormat, InvalidDowngradeTarget, NoDowngrade (nothing to cancel), UnknownAction,
    DowngradeImpossible (on an attempt to start one), and the errors of ``barrier``.
    """
    match request.action:
        case DowngradeAction.VALIDATE | DowngradeAction.ENABLE:
            target = _parse_version(request.version)
            await barrier()
            if target != DOWNGRADE_TARGET:
                raise InvalidDowngradeTarget
            if request.action == DowngradeAction.ENABLE:
                raise DowngradeImpossible
        case DowngradeAction.CANCEL:
            await barrier()
            raise NoDowngrade
        case _:
            raise UnknownAction


def _parse_version(text: str) -> tuple[int, int]:
    match = _SEMVER.fullmatch(text)
    if match is None or any(int(number) > _MAX_INT64 for number in match.groups(default="0")):
        raise WrongVersionFormat
    return int(match[1]), int(match[2])
