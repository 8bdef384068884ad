"""Advice for a cluster that is stopped, whose ports are taken, or that a backup is to replace.

``up``, ``restart``, ``doctor`` and the client commands share it, so that they never disagree. The advice for
members that cannot start is in ``recovery.py``.
"""

import os
from collections.abc import Iterable, Sequence
from itertools import count
from pathlib import Path

from raftkv.lab.cluster.errors import command_hint, command_hints, listed
from raftkv.lab.cluster.layout import (
    DEFAULT_PORTS,
    MARKER,
    Layout,
    MemberPlace,
    default_root,
    members_with_data,
    names_of,
    nearest_root,
    root_above,
)
from raftkv.lab.cluster.ports import is_free, is_listening, owner
from raftkv.lab.cluster.processes import running_clusters
from raftkv.lab.cluster.serving import is_data_in_use, serving_pid
from raftkv.platform import console
from raftkv.platform.processes import port_holder

MAX_OTHER_CLUSTERS = 3
"""How many of a user's other clusters a message names."""

_PROMPT = f'{console.PYTHON} -c "import getpass; print(getpass.getpass())"'  # `read -s` is not in every shell
_ASK_FOR_PASSWORD, _FORGET_PASSWORD = (
    (f'export RAFTKV_PASSWORD="$({_PROMPT})"', "unset RAFTKV_PASSWORD")
    if console.IS_POSIX
    else (f"$env:RAFTKV_PASSWORD = {_PROMPT}", "$env:RAFTKV_PASSWORD = $null")
)

# ---------------------------------------------------------------- ports and other clusters


def taken_ports(members: Sequence[MemberPlace]) -> list[str]:
    """Return one line for each port of these members that is in use."""
    return [
        f"port {port} ({member.name}, {use}) is used by {owner(port)}"
        for member in members
        for use, port in (("clients", member.client_port), ("peers", member.peer_port))
        if not is_free(port)
    ]


def for_ports_of_new_cluster(layout: Layout, backup: Path | None = None) -> str:
    """Return the advice for a cluster that cannot be created, because some of its ports are taken."""
    lines = []
    if not is_free(DEFAULT_PORTS[0]) and not nearest_root(os.environ, Path.cwd()).exists():
        lines.append(
            f"there is no cluster here, so commands without --endpoints, such as get, would reach the "
            f"program on port {DEFAULT_PORTS[0]}"
        )
    if other := running_clusters().get(port_holder(layout.members[0].client_port) or 0):
        lines.append(f"to use that cluster from here: {selecting(other)}")
    again = console.join(["up", "--ports", "auto", *(("--restore", str(backup)) if backup else ())])
    return "\n".join([*lines, f"to start a cluster on free ports: {command_hint(again)}"])


def for_ports_of_existing_cluster(layout: Layout) -> str:
    """Return the advice for members that cannot start again, because some of their ports are taken."""
    is_running = any(serving_pid(layout, member) for member in layout.members)
    steps = ["down"] if is_running else []
    if layout.temporary:  # `down` would delete its data
        steps = [f"stop {member.name}" for member in layout.members if serving_pid(layout, member)]
    return (
        "etcdctl and other clients of these ports would reach that program. Stop it if it is yours, or move "
        f"this cluster and its data to free ports:{commands([*steps, 'up --ports auto'])}"
    )


def for_stopped_cluster(layout: Layout) -> str:
    """Return the advice for a command that has reached no member, or "" if a member is running."""
    if any(serving_pid(layout, member) for member in layout.members):
        return ""
    if in_use := [member for member in layout.members if is_data_in_use(layout, member)]:
        return (
            f"the data of {names_of(in_use)} is in use on other ports, on another host or in another "
            f"container; run the command there, or give --endpoints"
        )
    stopped = f"the cluster in {layout.root} is stopped"
    if taken := taken_ports(layout.members):
        urls = [member.client_url for member in layout.members if not is_free(member.client_port)]
        if urls:
            taken.append(f"if you mean that server, give commands such as get: --endpoints {urls[0]}")
        return "\n".join([stopped, *taken, for_ports_of_existing_cluster(layout)])
    if lost := [member for member in layout.members if layout.has_lost_data(member)]:
        return f"{stopped}, and the data of {names_of(lost)} is missing; see: {command_hint('doctor')}"
    if failed := [member for member in layout.members if layout.has_failed(member)]:
        return f"{stopped}, and the last start of {names_of(failed)} failed; see: {command_hint('doctor')}"
    return f"{stopped}; start it with: {command_hint('up')}"


def doubt_about_usual_port(root: Path) -> str:
    """Return why a user who has no cluster in ``root`` may not mean the server on the usual port, or ""."""
    usual = DEFAULT_PORTS[0]
    if ports := _ports_without_usual():
        return f"there is no local cluster here, and you have set RAFTKV_PORTS={ports}"
    if members_with_data(root):
        return f"the cluster in {root} has lost its {MARKER}"
    if os.environ.get("RAFTKV_DATA"):
        if not os.environ.get("RAFTKV_PROGRAM"):  # cluster.sh sets both, whether or not it has a cluster
            return f"RAFTKV_DATA names {root}, which has no cluster"
    elif not root.exists() and (above := root_above(Path.cwd())):
        return f"the cluster in {above} may belong to another user"
    if is_listening(usual) and (own := running_clusters()):
        holder = port_holder(usual)  # None for another user's process
        is_started_by_hand = holder is not None and holder not in own
        if not is_started_by_hand and {*own.values()} != {own.get(holder or 0)}:
            return "there is no local cluster here, and you run one on other ports"
    return ""


def doubt_about_inherited_cluster(layout: Layout) -> str:
    """Return why a user may mean the usual port, and not this cluster of a parent directory; or ""."""
    usual = DEFAULT_PORTS[0]
    if usual in layout.ports or _ports_without_usual() or not is_listening(usual):
        return ""
    return f"it is the one in a parent directory, {layout.root}, and another server has port {usual}"


def _ports_without_usual() -> str:
    """Return ``RAFTKV_PORTS`` if it shows that the user's cluster is not on the usual port, or else ""."""
    ports = os.environ.get("RAFTKV_PORTS", "")
    return "" if str(DEFAULT_PORTS[0]) in map(str.strip, ports.split(",")) else ports


def for_missing_cluster() -> str:
    """Return a line for each cluster that this user runs in another directory."""
    roots = list(dict.fromkeys(running_clusters().values()))[:MAX_OTHER_CLUSTERS]
    return "\n".join(
        f"your cluster in {root} is running; to use it from here: {selecting(root)}" for root in roots
    )


def selecting(root: Path) -> str:
    """Return the shell command after which all subcommands use the cluster in ``root``."""
    return console.set_variable("RAFTKV_DATA", str(root))


# ---------------------------------------------------------------- cores, backups and lines of commands


def for_core_without_snapshots(layout: Layout) -> str:
    """Return the advice for members whose core cannot install the snapshots that the other members take."""
    steps = commands_for(layout, [["up", "--core", ""]])
    return (
        f"the core on {', '.join(layout.core_on)} has no snapshots, so it cannot catch up once the leader "
        f"has discarded the entries that it lacks. Then stop the members, and use raftkv's core:{steps}"
    )


def for_restore(existing: Layout | None, backup: Path) -> str:
    """Return the commands that make a local cluster from a backup, in the place of an ``existing`` one."""
    words = ["up", "--restore", str(backup)]
    if existing is None:
        return commands([console.join(words)])
    if is_inside(backup, existing):
        return f" first move the backup out of {existing.root}, where clean could delete it, and try again"
    if existing.ports != DEFAULT_PORTS[: len(existing.ports)]:
        words += ["--ports", ",".join(map(str, existing.ports))]
    elif len(existing.members) != 3:
        words += ["-n", str(len(existing.members))]
    options = (("--chaos", existing.chaos), ("--tls", existing.tls), ("--tmp", existing.temporary))
    words += [flag for flag, is_on in options if is_on]
    words += [f"--{flag}={value}" for flag, value in existing.settings.items()]
    return commands_for(existing, [*deleting(existing), words])


def is_inside(file: Path, layout: Layout) -> bool:
    """Return whether a file is in a cluster's directory."""
    return file.resolve().is_relative_to(layout.root.resolve())


def deleting(layout: Layout) -> list[list[str]]:
    """Return the subcommands that delete a cluster."""
    return [["down"]] if layout.temporary else [["down"], ["clean"]]


def commands_for(layout: Layout, subcommands: Iterable[Sequence[str]], *, to_delete: bool = False) -> str:
    """Return ``commands``, with ``--data`` if they would otherwise miss this cluster.

    ``to_delete`` marks subcommands that delete nothing themselves, but are part of advice to delete. They
    do not rely on ``RAFTKV_DATA``, which may have been set for one command only.
    """
    defaults = [default_root(os.environ, Path.cwd()), *([default_root({}, Path.cwd())] if to_delete else [])]
    is_default = all(default.resolve() == layout.root.resolve() for default in defaults)
    directory = [] if is_default else ["--data", layout.temporary or str(layout.root)]
    return commands(console.join([*words, *directory]) for words in subcommands)


def with_login(subcommands: Sequence[str]) -> list[str]:
    """Return subcommands with ``--user root``, unless the command line or the environment names a user."""
    return [
        text if "--user" in text.split() or os.environ.get("RAFTKV_USER") else f"{text} --user root"
        for text in console.with_hint_options(subcommands)
    ]


class ShellLine(str):
    """A step of advice that is not a subcommand of raftkv."""

    __slots__ = ()


def unused_path(path: Path) -> Path:
    """Return ``path``, with a number after it if it exists."""
    candidates = (Path(f"{path}{number or ''}") for number in count())
    return next(one for one in candidates if not os.path.lexists(one))


def moving_aside(directory: Path, beside: Path) -> ShellLine:
    """Return the step that keeps a directory under the name of ``beside``, with ``.old`` after it.

    Its paths are absolute, because the ``remove`` that follows it also works in a subdirectory.
    """
    return ShellLine(console.join(["mv", str(directory), str(unused_path(Path(f"{beside}.old")))]))


def commands(steps: Iterable[str]) -> str:
    """Return steps to paste, as the text after a colon. Together they ask for a password at most once."""
    lines = _as_typed(list(steps))
    if sum(map(_asks_for_password, lines)) > 1:
        return listed([_ASK_FOR_PASSWORD, *lines, _FORGET_PASSWORD])
    return listed(lines)


def _as_typed(steps: Sequence[str]) -> list[str]:
    """Return the steps as shell lines. The subcommands get their options together, since these must agree."""
    subcommands = [step for step in steps if not isinstance(step, ShellLine)]
    hints = iter(command_hints(*subcommands))
    return [step if isinstance(step, ShellLine) else next(hints) for step in steps]


def _asks_for_password(line: str) -> bool:
    """Return whether a command names a user, and the environment has no password for it."""
    if "RAFTKV_PASSWORD" in os.environ:
        return False
    user = os.environ.get("RAFTKV_USER", "")  # NAME or NAME:PASSWORD
    return "--user" in line.split() or (user != "" and ":" not in user)
