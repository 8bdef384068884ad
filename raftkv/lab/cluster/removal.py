"""Deleting the files of a local cluster, or of one member. A user's own files beside them stay.

A member's data and log change all the time, so they have no checksum. The marker is their record: it lists a
member only if none of that member's paths existed before.
"""

import shutil
from collections.abc import Iterator
from pathlib import Path

from raftkv.lab.cluster.errors import NotOurs
from raftkv.lab.cluster.layout import (
    CLEANED,
    GITIGNORE,
    MARKER,
    Layout,
    MemberPlace,
    has_note,
    remove_note,
    write_note,
)
from raftkv.platform.files import DESKTOP_FILES
lazy from raftkv.lab.cluster import certs


def remove_member(layout: Layout, member: MemberPlace) -> None:
    """Delete a stopped member's data and log."""
    directory, data = layout.folder(member), layout.data(member)
    if directory.is_symlink():
        return
    if data.is_symlink():
        data.unlink()
    for path in layout.own_paths(member):
        if path.is_relative_to(data) and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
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


def release_directory(layout: Layout) -> list[Path]:
    """Return ``left_over``. If there are such files, git must still ignore them, and ``up`` accept them."""
    left = left_over(layout)
    if not left:
        remove_note(layout.root, GITIGNORE)
    elif not layout.temporary:
        write_note(layout.root, CLEANED)
    return left


def left_over(layout: Layout) -> list[Path]:
    """Return the user's files that remain after ``remove_cluster``."""
    own = {*map(layout.folder, layout.members), *map(layout.data, layout.members)}
    own |= {layout.certs} if layout.tls else set()

    def users_files(directory: Path) -> Iterator[Path]:
        for path in _entries(directory):
            yield from users_files(path) if path in own and not path.is_symlink() else [path]

    return [path for path in users_files(layout.root) if not has_note(path.parent, path.name)]


def remove_if_empty(directory: Path) -> None:
    """Delete a directory that holds nothing, or only files such as ``.DS_Store``."""
    if directory.is_dir() and not _entries(directory):
        shutil.rmtree(directory)


def _entries(directory: Path) -> list[Path]:
    return sorted(path for path in directory.iterdir() if not (path.name in DESKTOP_FILES and path.is_file()))
