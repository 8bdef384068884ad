"""Restoring a backup for all members of a new local cluster."""

import asyncio
from pathlib import Path

from raftkv.errors import BackupNotSealed
from raftkv.lab.cluster.advice import commands, with_login
from raftkv.lab.cluster.errors import WrongArguments, command_hint
from raftkv.lab.cluster.layout import Layout
from raftkv.server.backup import open_backup, restore
from raftkv.server.config import Config


class LoadedBackup:
    """The verified content of a backup in either format. Raises the errors of ``open_backup``."""

    def __init__(self, path: Path) -> None:
        if not path.is_file():
            raise WrongArguments(
                f"--restore {path}: that is not a file; give one from: {command_hint('snapshot save FILE')}"
            )
        try:
            self._machine, self._backup = open_backup(path)
        except BackupNotSealed as error:
            raise BackupNotSealed(
                f"{error}, which is a flag of: {command_hint('snapshot restore')}"
            ) from None
        self._path = path

    def write_members(self, layout: Layout) -> None:
        """Create every member's data directory. Raises ``StorageError``."""
        for member in layout.members:
            layout.folder(member).mkdir(mode=0o700, exist_ok=True)
            flags = {
                "name": member.name,
                "data_dir": str(layout.data(member)),
                "initial_advertise_peer_urls": member.peer_url,
                "initial_cluster": layout.initial_cluster(),
                "initial_cluster_token": layout.token,
            }
            asyncio.run(restore(self._machine, Config.from_flags(flags), self._backup.digest))

    def summary(self) -> str:
        """Describe what was restored."""
        store = self._machine.store
        keys = "1 key" if store.live_keys == 1 else f"{store.live_keys} keys"
        text = f"restored {keys} at revision {store.revision} from {self._path}"
        if self._machine.alarms.raised():
            disarm = with_login(["alarm disarm"]) if self._machine.auth.enabled else ["alarm disarm"]
            text += f"; its alarms still block writes, until:{commands(disarm)}"
        return text
