"""Support for the names that some methods of ``Raft`` had in release 0.1.0. Not part of the algorithm."""

from typing import Any

RENAMED_METHODS = {
    "ask_what_arrived": "probe_after_snapshot",
    "follow_configuration": "update_progress",
    "give_up_transfer": "expire_transfer",
    "let_go": "drop_removed_peer",
    "lose_leader": "on_leader_gone",
    "lose_patience": "expire_peer_timers",
    "stand_in": "campaign_as_learner",
    "stand_in_turn": "stagger_election",
}
"""Old name -> current name."""


class RenamedMethods:
    """Base class that binds both names of a renamed method to the same function, in every subclass.

    A subclass can therefore override either name, and call either one on ``self`` or ``super()``.
    """

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        for old, new in RENAMED_METHODS.items():
            # Search the bases too, because an override can come from a mixin that knows only one name.
            for base in cls.__mro__:
                if defined := [vars(base)[name] for name in (new, old) if name in vars(base)]:
                    if base is cls or not issubclass(base, RenamedMethods):
                        setattr(cls, new, defined[0])
                        setattr(cls, old, defined[0])
                    break
