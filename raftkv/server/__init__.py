"""One member of a cluster: the Raft node, its storage and state machine, and etcd's API on top.

``main.py`` puts the parts together. ``EmbeddedMember`` runs a member inside another program.
"""

from typing import TYPE_CHECKING, Any

from raftkv._moved import renamed

if TYPE_CHECKING:
    from raftkv.lab.member import build as build
    from raftkv.lab.member import run as run
    from raftkv.server.embedded import EmbeddedMember as EmbeddedMember
    from raftkv.server.logs.events import EventLog as EventLog
    from raftkv.server.main import Server as Server
else:  # hidden from type checkers, which would accept any misspelled name

    def __getattr__(name: str) -> Any:
        """Import on first use, so that importing a submodule does not load the whole server."""
        if name != "EmbeddedMember":
            return renamed(__name__)(name)
        from raftkv.server.embedded import EmbeddedMember

        return EmbeddedMember
