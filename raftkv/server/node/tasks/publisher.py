"""Publishes a member's name and client URLs to the cluster through the log, as etcd does at startup."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from raftkv.errors import NodeStopped, NoSpace, ProposalDropped, RequestError, RequestTimedOut
from raftkv.server.config import Config
from raftkv.server.state.commands import PublishMember
from raftkv.server.state.machine import Machine


def is_published(config: Config, member_id: int, machine: Machine) -> bool:
    """Return whether the member list has this member's configured name and client URLs."""
    wanted = (config.name, config.advertise_client_urls)
    return any(
        member.id == member_id and (member.name, tuple(member.client_urls)) == wanted
        for member in machine.membership.members()
    )


async def publish(
    config: Config, member_id: int, machine: Machine, propose: Callable[[Any], Awaitable[Any]]
) -> None:
    """Propose this member's name and client URLs whenever the member list lacks them, until the node stops.

    It is not enough to do that once: the log may hold those of an earlier start, which are applied later.
    """
    while True:
        if not is_published(config, member_id, machine):
            try:
                await propose(PublishMember(member_id, config.name, list(config.advertise_client_urls)))
            except NodeStopped:
                return
            except ProposalDropped, RequestTimedOut, NoSpace, RequestError:
                pass  # retried after the pause
        await asyncio.sleep(config.election_timeout / 1000)
