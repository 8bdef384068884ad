"""Deleting the files of a local cluster, or of one member. A user's own files beside them stay."""

import shutil
from pathlib import Path

from raftkv.lab.cluster.errors import NotOurs
from raftkv.lab.cluster.layout import MARKER, Layout, MemberPlace, remove_gitignore
from raftkv.platform.files import DESKTOP_FILES
lazy from raftkv.lab.cluster import certs


def remove_member(layout: Layout, member: MemberPlace) -> None:
    """Delete a stopped member's data and log."""
    directory, data = layout.folder(member), layout.data(member)
    if directory.is_symlink():
        return
    for file in layout.small_files(member):
        file.unlink(missing_ok=True)
    if data.is_symlink():
        data.unlink()
    elif data.exists():
        shutil.rmtree(data)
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
    own_directories = {*map(layout.folder, layout.members), *([layout.certs] if layout.tls else [])}
    found = []
    for path in _entries(layout.root):
        found += _entries(path) if path in own_directories and not path.is_symlink() else [path]
    return found


def remove_if_empty(directory: Path) -> None:
    """Delete a directory that holds nothing, or only files such as ``.DS_Store``."""
    if directory.is_dir() and not _entries(directory):
        shutil.rmtree(directory)


def _entries(directory: Path) -> list[Path]:
    return sorted(path for path in directory.iterdir() if not (path.name in DESKTOP_FILES and path.is_file()))
