"""Builds the components of a run against a user's system class."""

from random import Random

from raftkv.errors import ConfigError
from raftkv.lab.chaos.clients.generators import LARGE_VALUE, Mix
from raftkv.lab.chaos.clients.keyed import Plan
from raftkv.lab.chaos.options import RunOptions
from raftkv.lab.chaos.record import Facts
from raftkv.lab.chaos.run import Components
from raftkv.lab.chaos.systems.user_class.adapter import Adapter
from raftkv.lab.chaos.systems.user_class.clients import CustomClients, generator_for
from raftkv.lab.chaos.systems.user_class.cluster import CustomCluster
from raftkv.lab.checkers.elle.levels import level_named
from raftkv.lab.checkers.linearizability.custom import model_named

MIX = Mix(repeated=(0, 0, 1, 2, -1, LARGE_VALUE), prefix="k")

BUSY_CLIENTS = 24
"""The clients of a busy spell. Each may need a thread, and a connection to the user's system."""


def build(options: RunOptions) -> Components:
    """Return the components, without starting anything. Raises ``ConfigError``."""
    adapter = Adapter(options.system)
    model = model_named(options.model) if options.model else None
    plan = Plan.of(options, generator_for(options.workload, model), MIX, BUSY_CLIENTS)._replace(model=model)
    if not plan.consistency and hasattr(adapter.user, "consistency"):
        try:
            plan = plan._replace(consistency=level_named(adapter.user.consistency).name)
        except ValueError as error:
            raise ConfigError(f"--system {options.system}: {error}") from None
    cluster = CustomCluster(adapter, options.nodes, options.out, Random(f"{options.seed}:links"))  # noqa: S311
    facts: Facts = {"system": adapter.name, "custom": True, "through": "perform"}
    return Components(cluster, CustomClients(cluster, plan), facts=facts)
