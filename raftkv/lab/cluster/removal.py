"""Deleting the files of a local cluster, or of one member. A user's own files beside them stay."""

import shutil
from collections.abc import Iterator
from pathlib import Path

from raftkv.lab.cluster.errors import NotOurs
from raftkv.lab.cluster.layout import MARKER, MOVE_PREFIX, Layout, MemberPlace, remove_gitignore
from raftkv.platform.files import DESKTOP_FILES
from raftkv.server.datadir.layout import DRAFT, MEMBER, OLD_MEMBER_PREFIX
lazy from raftkv.lab.cluster import certs

_DATA = (f"{MEMBER}/", f"{DRAFT}/", f"{OLD_MEMBER_PREFIX}*/", f"{MOVE_PREFIX}local-*/")
"""The directories that raftkv creates in a member's data directory."""


def remove_member(layout: Layout, member: MemberPlace) -> None:
    """Delete a stopped member's data and log."""
    directory, data = layout.folder(member), layout.data(member)
    if directory.is_symlink():
        return
    for file in layout.small_files(member):
        file.unlink(missing_ok=True)
    if data.is_symlink():
        data.unlink()
    for path in [path for pattern in _DATA for path in data.glob(pattern)]:
        if path.is_symlink():
            path.unlink()
        else:
            shutil.rmtree(path)
    remove_if_empty(data)
    remove_if_empty(directory)


def remove_cluster(layout: Layout) -> None:
    """Delete a stopped cluster's members, certificates and marker. Raises NotOurs before it deletes any."""
    for directory in filter(Path.is_symlink, map(layout.folder, layout.members)):
        raise NotOurs(f"{directory} is a symbolic link that raftkv did not create; nothing was removed")
    if layout.tls and not layout.certs.is_symlink():
        certs.remove(layout.certs)
        remove_if_empty(layout.certs)
    for member in layout.members:
        remove_member(layout, member)
    (layout.root / MARKER).unlink()
    layout.token_file.unlink(missing_ok=True)
    remove_gitignore(layout.root)


def left_over(layout: Layout) -> list[Path]:
    """Return the user's files that remain after ``remove_cluster``."""
    own = {*map(layout.folder, layout.members), *map(layout.data, layout.members)}
    own |= {layout.certs} if layout.tls else set()

    def users_files(directory: Path) -> Iterator[Path]:
        for path in _entries(directory):
            yield from users_files(path) if path in own and not path.is_symlink() else [path]

    return list(users_files(layout.root))


def remove_if_empty(directory: Path) -> None:
    """Delete a directory that holds nothing, or only files such as ``.DS_Store``."""
    if directory.is_dir() and not _entries(directory):
        shutil.rmtree(directory)


def _entries(directory: Path) -> list[Path]:
    return sorted(path for path in directory.iterdir() if not (path.name in DESKTOP_FILES and path.is_file()))
