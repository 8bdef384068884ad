"""Creating a local cluster's directory, and checking an existing cluster against the options of ``up``."""

from collections.abc import Callable, Sequence
from pathlib import Path

from raftkv.lab.cluster import advice
from raftkv.lab.cluster import layout as layouts
from raftkv.lab.cluster.errors import NotOurs, PortsInUse, WrongArguments
from raftkv.lab.cluster.layout import Layout, MemberPlace
from raftkv.lab.cluster.lock import exclusive
from raftkv.lab.cluster.ports import is_free
from raftkv.platform.signals import uninterrupted
from raftkv.text.values import counted
lazy from raftkv.lab.cluster.removal import remove_member
lazy from raftkv.lab.cluster.restoring import LoadedBackup
lazy from raftkv.lab.cores.loader import core_named
lazy from raftkv.raft import Part

# ---------------------------------------------------------------- a new cluster


def remove_dangling_link(root: Path) -> None:
    """Remove a link to a temporary cluster that the system has deleted. Any other raises ``NotOurs``."""
    if root.is_symlink() and not root.exists():
        if not layouts.is_temporary(root.readlink()):
            raise NotOurs(f"{root} links to {root.readlink()}, which does not exist: is its disk mounted?")
        root.unlink()


def create(layout: Layout) -> Layout:
    """Create a cluster's directory and return its layout, which a concurrent command may have written."""
    _make_directory(layout)
    with exclusive(layout.root):
        if not (layout.root / layouts.MARKER).exists():
            layouts.save(layout)
            layouts.remove_note(layout.root, layouts.CLEANED)
        return layouts.load(layout.root)


def create_from_backup(layout: Layout, path: Path, say: Callable[[str], None]) -> Layout:
    """Create a cluster whose members have the content of a backup. After an error, nothing is left.

    The marker is written last, so that not even a killed command leaves a cluster that would start empty.
    """
    if lacks_snapshots(layout):
        raise WrongArguments(
            "--restore: a restored member starts from a snapshot, and this core does not list Part.SNAPSHOTS "
            "in `parts`; leave out --core"
        )
    backup = LoadedBackup(path)
    _make_directory(layout, path)
    with exclusive(layout.root):
        if (layout.root / layouts.MARKER).exists():
            raise refusal_to_replace(layout, path)
        try:
            backup.write_members(layout)
            layout = layout._replace(have_run=frozenset(member.name for member in layout.members))
            layouts.save(layout)
        except BaseException:
            with uninterrupted():
                _discard(layout)
            raise
        layouts.remove_note(layout.root, layouts.CLEANED)
    say(backup.summary())
    return layout


def _make_directory(layout: Layout, backup: Path | None = None) -> None:
    check_ports(layout.members, lambda: advice.for_ports_of_new_cluster(layout, backup))
    if layout.tls:
        from raftkv.lab.cluster import certs  # noqa: F401, PLC0415 - fails early if cryptography is missing
    if layout.temporary:
        layouts.link_to(layout.root, Path(layout.temporary))
    layouts.make_directory(layout)


def _discard(layout: Layout) -> None:
    """Delete what a failed restore has written. The caller holds the cluster's lock."""
    for name in (layouts.MARKER, layouts.MARKER_DRAFT):
        (layout.root / name).unlink(missing_ok=True)
    for member in layout.members:
        remove_member(layout, member)
    if layout.made_folder:
        layouts.remove_note(layout.root, layouts.GITIGNORE)
    (layout.root / layouts.LOCK).unlink()
    if layout.temporary:
        Path(layout.temporary).unlink()
    if layout.made_folder and not any(layout.root.iterdir()):
        layout.root.rmdir()


# ---------------------------------------------------------------- cores and ports


def with_core(layout: Layout, core: str | None, names: Sequence[str]) -> Layout:
    """Return the layout with ``core`` on the named members, or on all. None changes nothing."""
    if core is None:
        return layout
    return layout._replace(core=core, core_on=tuple(layout.member(name).name for name in names))


def lacks_snapshots(layout: Layout) -> bool:
    """Return whether a member runs a core without snapshots. Raises ConfigError if that cannot be loaded."""
    if not any(map(layout.core_of, layout.members)):
        return False
    return Part.SNAPSHOTS not in getattr(core_named(layout.core), "parts", Part)


def are_free(members: Sequence[MemberPlace]) -> bool:
    """Return whether no program has a port of these members."""
    return all(is_free(member.client_port) and is_free(member.peer_port) for member in members)


def check_ports(members: Sequence[MemberPlace], advise: Callable[[], str]) -> None:
    """Raise ``PortsInUse``, with this advice, if a program has a port of these members."""
    if taken := advice.taken_ports(members):
        raise PortsInUse("\n".join([*taken, advise()]), taken)


# ---------------------------------------------------------------- an existing cluster


def check_matches(layout: Layout, size: int | None, *, temporary: bool, tls: bool) -> None:
    """Raise ``WrongArguments`` if an existing cluster differs from what the arguments ask for."""
    if size is not None and size != len(layout.members):
        words = ["add"] if size > len(layout.members) else ["remove", "NAME"]
        change = advice.commands_for(layout, [words], to_delete=True)
        difference = f"has {counted(len(layout.members), 'member')}, not {size}"
        raise mismatch(
            layout, f"{difference}; to change that by one while it runs:{change}", "-n and --ports"
        )
    if temporary and not layout.temporary:
        raise mismatch(layout, "is not temporary", "--tmp")
    if tls and not layout.tls:
        raise mismatch(layout, "was created without TLS", "--tls")


def mismatch(layout: Layout, difference: str, option: str) -> WrongArguments:
    """Return the error for an option that an existing cluster cannot take."""
    return WrongArguments(
        f"the cluster in {layout.root} {difference}; to use it as it is, leave out {option}; "
        "to create another one, choose a directory with --data "
        f"or remove this one:{advice.commands_for(layout, [['clean']])}"
    )


def refusal_to_replace(layout: Layout, backup: Path, *, has_options: bool = False) -> WrongArguments:
    """Return the error for a restore into the directory of an existing cluster.

    Unless the command ``has_options`` of its own, the advice gives the new cluster those of the old one.
    Raises for an unusable backup, because nobody should be advised to delete a cluster for that.
    """
    LoadedBackup(backup)
    lines = [f"--restore makes a new cluster, and there is one in {layout.root}; nothing was changed"]
    if has_options and not advice.is_inside(backup, layout):
        deletion = advice.commands_for(layout, advice.deleting(layout))
        lines.append(f"to replace it, repeat your command after:{deletion}")
    else:
        lines.append(f"to delete it and restore the backup:{advice.for_restore(layout, backup)}")
    lines.append("to restore the backup beside it, add: --data DIR --ports auto")
    return WrongArguments("\n".join(lines))


def check_can_move(layout: Layout) -> None:
    """Raise ``PortsInUse`` if the cluster's core could not start after a move, which writes snapshots."""
    if not lacks_snapshots(layout):
        return
    with_built_in_core = ["up", "--ports", "auto", "--core", ""]
    again = ["up", "--ports", "auto", "-n", str(len(layout.members)), "--core", layout.core]
    if layout.core_on:
        again += ["--core-on", ",".join(layout.core_on)]
    raise PortsInUse(
        "the cluster's ports are taken, and it cannot move: a moved member starts from a snapshot, and its "
        "core does not list Part.SNAPSHOTS in `parts`. Nothing was changed, so it starts again once the "
        "ports are free\n"
        f"to keep the core and delete the data:{advice.commands_for(layout, [['clean'], again])}\n"
        f"to keep the data and give up the core:{advice.commands_for(layout, [with_built_in_core])}"
    )
