"""``raftkv kill``, ``stop``, ``restart``, ``pause`` and ``resume``, for one member or several."""

import argparse
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

from raftkv.cli.args import LEADER
from raftkv.cli.cluster.lifecycle import open_cluster
from raftkv.cli.cluster.settings import flags_for_one_start, warn_of_variables
from raftkv.cli.exits import Exit
from raftkv.cli.names import named_members, split_names
from raftkv.cli.output import print_json
from raftkv.errors import ConfigError
from raftkv.lab.cluster import LocalCluster
from raftkv.lab.cluster.errors import UnknownMember, command_hint
from raftkv.lab.cluster.quorum import explain_failure


class Outcome(NamedTuple):
    """The result for one member, as a line and as the fields of ``--json``."""

    text: str
    fields: dict[str, Any]


def run(action: str, arguments: argparse.Namespace) -> int:
    """Run the subcommand ``action``. No member is touched unless all names are valid."""
    if action == "restart":
        warn_of_variables()
    cluster = open_cluster(arguments, changes=True)
    if action in ("restart", "resume") and LEADER in split_names(arguments.names):
        raise UnknownMember(
            f"{action} needs a name such as n1, because a leader that was killed or paused no longer leads; "
            f"to see the members: {command_hint('status')}"
        )
    names = named_members(cluster, arguments.names)
    if action == "restart":
        outcomes = _restart(cluster, names, arguments)
    else:
        outcomes = map(partial(_signal, cluster, action), names)
    results = []
    for text, fields in outcomes:
        results.append(fields)
        if not arguments.json:
            print(text)
    if arguments.json:
        print_json(results if len(split_names(arguments.names)) > 1 else results[0])
    return Exit.OK if all(fields.get("healthy", True) for fields in results) else Exit.NO_LEADER


def _signal(cluster: LocalCluster, action: str, name: str) -> Outcome:
    send = {"kill": cluster.kill, "stop": cluster.stop, "pause": cluster.pause, "resume": cluster.resume}
    pid = send[action](name)
    if action == "resume":
        text = f"{name} (pid {pid}) was resumed" if pid else f"{name} was not paused"
    elif not pid:
        text = f"{name} was not running"
    elif action == "pause":
        text = f"paused {name} (pid {pid}); resume it with: {command_hint(f'resume {name}')}"
    else:
        done = "killed" if action == "kill" else "stopped"
        text = f"{done} {name} (pid {pid}); start it again with: {command_hint(f'restart {name}')}"
    return Outcome(text, {"member": name, "pid": pid})


def _restart(cluster: LocalCluster, names: Sequence[str], arguments: argparse.Namespace) -> Iterator[Outcome]:
    """Restart the members in turn. One that finds no majority is judged after the last has started."""
    flags = flags_for_one_start(arguments, cluster.layout)
    if flags.get("force-new-cluster") == "true" and len(names) > 1:
        raise ConfigError("--force-new-cluster would make each member a cluster of its own; name only one")
    without_leader = []
    for name in names:
        if cluster.restart(name, flags=flags):
            yield _restarted(cluster, name, healthy=True)
        else:
            without_leader.append(name)
    for name in without_leader:
        may_have_changed = name != names[-1] and cluster.has_quorum(name)
        yield _restarted(cluster, name, healthy=may_have_changed and cluster.is_healthy_soon(name))


def _restarted(cluster: LocalCluster, name: str, *, healthy: bool) -> Outcome:
    pid = next(member.pid for member in cluster.processes() if member.name == name)
    text = f"{name} is running again (pid {pid})"
    if not healthy:
        text = "\n  ".join(
            [f"{text}, but has no leader", *explain_failure(cluster.layout, [name]).splitlines()]
        )
    return Outcome(text, {"member": name, "pid": pid, "healthy": healthy})
