"""A member with the options for testing: ``--chaos``, ``--core``, ``--check-rules`` and ``--record-core``."""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from random import SystemRandom
from typing import Any, Final

from raftkv.errors import ConfigError
from raftkv.lab.cores.loader import core_named
from raftkv.lab.faults.control import FaultController
from raftkv.lab.faults.endpoint import FaultEndpoint, read_token
from raftkv.lab.replay.file import RecordFile
from raftkv.lab.replay.recorder import RecordedCore
from raftkv.lab.user_classes import in_words
from raftkv.platform.files import open_file
from raftkv.raft import Consensus, Entry, HardState
from raftkv.server import main
from raftkv.server.api.http.replies import EndpointHandler
from raftkv.server.config import Config, is_local_url
from raftkv.server.hooks import Hooks, Names
from raftkv.server.logs.events import EventLog
from raftkv.server.node.node import Node
from raftkv.server.node.transport import Transport
from raftkv.server.storage.disk import Disk
from raftkv.trace import Emit, FaultsAllowed, FaultSet

CHAOS_SEGMENT_BYTES: Final = 64 * 1024
"""Size of a WAL segment with ``--chaos``. Small segments make a full disk take effect soon."""

RECORD_BUFFER_BYTES: Final = 256 * 1024
"""Bytes of a core record that are buffered until the next tick; more are written immediately."""


async def build(config: Config, log: EventLog) -> main.Server:
    """Build a member like ``server.main.build``, honouring the options for testing."""
    return await main.build(config, log, hooks_for(config))


def run(config: Config) -> int:
    """Run a member like ``server.main.run``, honouring the options for testing."""
    return main.run(config, hooks_for(config))


def hooks_for(config: Config) -> type[Hooks]:
    """Return the hooks that a configuration needs."""
    return FaultHooks if config.chaos else CoreHooks


class CoreHooks(Hooks):
    """Hooks that replace, record or check the consensus core."""

    def core_factory(self, emit: Emit, resources: AsyncExitStack) -> Callable[..., Consensus]:
        """Load the core and wrap it as the options ask. Raises ConfigError."""
        make = core_named(self.config.core)
        if self.config.record_core:
            record = _create_record(self.config.record_core, emit)
            resources.callback(record.close)
            make = partial(RecordedCore, make, record)
        return partial(_checked_core, make) if self.config.check_rules else make

    @staticmethod
    def describe_bugs(config: Config, errors: list[BaseException]) -> str:
        """Name the user's core, and the line of it that raised each exception."""
        if not config.core:
            return Hooks.describe_bugs(config, errors)
        return f"with the core {Path(config.core).name}: {'; '.join(map(in_words, errors))}"


class FaultHooks(CoreHooks):
    """Hooks that also inject clock, disk and network faults, controlled through ``/raftkv/v1/chaos``."""

    def __init__(self, config: Config) -> None:
        """Raise ConfigError if there is no token, or if other machines could reach the endpoint."""
        super().__init__(config)
        for url in config.all_client_urls:
            if not is_local_url(url):
                raise ConfigError(
                    f"--listen-client-urls {url}: with --chaos clients are served on this machine only; "
                    f"use http://127.0.0.1:PORT"
                )
        self.segment_bytes = CHAOS_SEGMENT_BYTES
        self._token = read_token(config.chaos_token_file, config.chaos_token)
        self._faults = FaultController(time.time, SystemRandom())  # noqa: TID251 - the clock that faults shift

    def time(self) -> float:
        """Return the wall clock, shifted by any clock fault."""
        return self._faults.clock.time()

    def disk(self, name: str, disk: Disk) -> Disk:
        """Wrap a disk so that it can fail."""
        return self._faults.wrap_disk(name, disk)

    def transport(self, transport: Transport, member_id: int) -> Transport:
        """Wrap the transport so that it can drop and delay messages."""
        return self._faults.wrap_transport(transport, member_id)

    def faults(self) -> list[FaultSet]:
        """Return the faults that are in effect."""
        return self._faults.active()

    def routes(self, node: Node, names: Names, emit: Emit) -> Mapping[str, EndpointHandler]:
        """Return the fault-injection endpoints, and log a warning that they are enabled."""
        emit(FaultsAllowed(self._token.source))
        self._faults.attach(names, emit)
        return FaultEndpoint(self._faults, self._token, node).routes


def _checked_core(
    make: Callable[..., Consensus],
    node_id: int,
    entries: Sequence[Entry],
    hard_state: HardState,
    **options: Any,
) -> Consensus:
    from raftkv.lab.cores.checked import CheckedCore

    return CheckedCore(
        make(node_id, entries, hard_state, **options), hard_state, entries, options["snapshot"]
    )


def _create_record(path: str, emit: Emit) -> RecordFile:
    """Create a record file that only its owner can read, because it holds clients' data."""
    try:
        # RecordFile closes the file.
        file = open(path, "xb", RECORD_BUFFER_BYTES, opener=open_file)  # noqa: SIM115
    except FileExistsError as error:
        raise ConfigError(
            f"--record-core {path}: the file exists and is not overwritten; move it or name another file"
        ) from error
    except OSError as error:
        raise ConfigError(f"--record-core {path}: {error.strerror or error}") from error
    return RecordFile(file, emit)
