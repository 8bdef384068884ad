"""Where a local cluster lives: its folder, the marker in it, its members' names and ports."""

import json
import os
import secrets
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from raftkv.lab.cluster.errors import NoCluster, NotOurs, UnknownMember, WrongArguments, verb
from raftkv.tls.trust import Tls

DEFAULT_FOLDER = ".raftkv"
MARKER = "raftkv-cluster.json"
LOCK = "lock"
TOKEN = "chaos-token"  # noqa: S105 - a file's name
CERTS = "certs"
OWN_FILES = (MARKER, LOCK, TOKEN, CERTS)
"""What lies in a cluster's folder beside the members' own folders."""
FORMAT = 1
HOST = "127.0.0.1"
CERTIFICATE_DAYS = 365
LEEWAY_DAYS = 30
DEFAULT_PORTS = (2379, 2380, 22379, 22380, 32379, 32380, 42379, 42380, 52379, 52380)
"""Client and peer port of n1, n2, ...: the convention of etcd's own local cluster."""
MAX_MEMBERS = len(DEFAULT_PORTS) // 2
TEMPORARY = "raftkv-"
"""Begins the names of folders for clusters that are gone with ``down``."""


class MemberPlace(NamedTuple):
    """One member: its name and its two TCP ports on the loopback interface.

    ``certs``: the folder of the cluster's certificates, "" where there is no TLS.
    """

    name: str
    client_port: int
    peer_port: int
    certs: str = ""

    @property
    def client_url(self) -> str:
        """URL that clients use."""
        return f"{self._scheme}://{HOST}:{self.client_port}"

    @property
    def peer_url(self) -> str:
        """URL that the other members use."""
        return f"{self._scheme}://{HOST}:{self.peer_port}"

    @property
    def tls(self) -> Tls | None:
        """What clients need to trust the member."""
        return Tls(cacert=f"{self.certs}/ca.pem") if self.certs else None

    @property
    def _scheme(self) -> str:
        return "https" if self.certs else "http"


class Layout(NamedTuple):
    """A cluster on disk. ``flags`` are handed to each member as they are.

    ``chaos``: members take orders to have faults; ``core``: what they run in place of raftkv's own core,
    and ``core_on`` which of them do (none named: all);
    ``changed``: members came or went since it began; ``temporary``: its data goes with ``down``, and so does
    this link to it ("" = it stays). ``tls``: members and clients speak TLS.
    """

    root: Path
    members: tuple[MemberPlace, ...]
    token: str
    flags: tuple[str, ...]
    made_folder: bool
    chaos: bool = False
    core: str = ""
    core_on: tuple[str, ...] = ()
    changed: bool = False
    temporary: str = ""
    tls: bool = False

    def folder(self, member: MemberPlace) -> Path:
        """Everything that belongs to one member."""
        return self.root / member.name

    def data(self, member: MemberPlace) -> Path:
        """Return the member's ``--data-dir``."""
        return self.folder(member) / "data"

    def has_data(self, member: MemberPlace) -> bool:
        """Tell whether the member has written a log."""
        return (self.data(member) / "member").exists()

    def answered_file(self, member: MemberPlace) -> Path:
        """Return the file that is there once the member has answered, so that it must have data."""
        return self.folder(member) / "answered"

    def log(self, member: MemberPlace) -> Path:
        """Return the file of the member's stdout and stderr."""
        return self.folder(member) / "log"

    def process_file(self, member: MemberPlace) -> Path:
        """Which process runs the member."""
        return self.folder(member) / "process.json"

    def core_of(self, member: MemberPlace) -> str:
        """Return the core that a member runs, "" for raftkv's own."""
        return self.core if not self.core_on or member.name in self.core_on else ""

    @property
    def certs(self) -> Path:
        """The folder of certificates; there with ``tls``."""
        return self.root / CERTS

    def with_tls(self) -> "Layout":
        """Return the same cluster with TLS; ``make_certificates`` makes what that needs."""
        members = tuple(member._replace(certs=str(self.certs)) for member in self.members)
        return self._replace(members=members, tls=True)

    @property
    def token_file(self) -> Path:
        """The token for fault verbs; there while ``chaos`` is on."""
        return self.root / TOKEN

    def member(self, name: str) -> MemberPlace:
        """Find a member by name, with or without its ``n``; raises ``UnknownMember``."""
        for member in self.members:
            if name in (member.name, member.name[1:]):
                return member
        names = ", ".join(member.name for member in self.members)
        raise UnknownMember(f"there is no member {name!r} in this cluster; its members are {names}")

    def initial_cluster(self) -> str:
        """Return the value of ``--initial-cluster``."""
        return ",".join(f"{member.name}={member.peer_url}" for member in self.members)


def default_root(environ: Mapping[str, str], cwd: Path) -> Path:
    """Return the cluster's folder when no ``--data`` is given: ``RAFTKV_DATA``, else ``.raftkv``."""
    chosen = environ.get("RAFTKV_DATA", "")
    return cwd / chosen if chosen else cwd / DEFAULT_FOLDER


def parse_ports(text: str) -> tuple[int, ...]:
    """Read ``CLIENT,PEER,CLIENT,PEER,...``; raises ``WrongArguments`` that says what is wrong."""
    parts = [part.strip() for part in text.split(",")]
    if not all(part.isascii() and part.isdigit() and 0 < int(part) < 65536 for part in parts):
        raise WrongArguments(f"--ports {text}: expected numbers from 1 to 65535 with commas between them")
    ports = tuple(int(part) for part in parts)
    if len(set(ports)) != len(ports):
        raise WrongArguments(f"--ports {text}: a port is named twice")
    return ports


def plan(root: Path, size: int, ports: Sequence[int] = (), flags: Sequence[str] = ()) -> Layout:
    """Lay out a new cluster of ``size`` members; nothing is written yet."""
    ports = tuple(ports) or DEFAULT_PORTS[: 2 * size]
    if not 1 <= size <= MAX_MEMBERS:
        raise WrongArguments(f"a local cluster has 1 to {MAX_MEMBERS} members, not {size}")
    if len(ports) != 2 * size:
        raise WrongArguments(
            f"{size} members need {2 * size} ports (a client port and a peer port each), got {len(ports)}"
        )
    members = tuple(MemberPlace(f"n{i + 1}", ports[2 * i], ports[2 * i + 1]) for i in range(size))
    # The token goes into the cluster's id, so a member left over from an earlier cluster on the same
    # ports is refused by the others instead of mixing two histories.
    return Layout(root, members, f"local-{secrets.token_hex(6)}", tuple(flags), not root.exists())


def next_member(layout: Layout, ports: Sequence[int] = ()) -> MemberPlace:
    """Return a place for one more member: the lowest free name, and its usual ports if the others have some.

    ``ports`` are its client and its peer port; without any, and where no usual ones are left, they are 0.
    Raises ``WrongArguments``.
    """
    if len(ports) not in (0, 2):
        raise WrongArguments(f"a member needs two ports, for clients and for peers, got {len(ports)}")
    names = {member.name for member in layout.members}
    number = next(number for number in range(1, len(names) + 2) if f"n{number}" not in names)
    usual = DEFAULT_PORTS[2 * number - 2 : 2 * number]
    if not ports and usual and all(member.client_port in DEFAULT_PORTS for member in layout.members):
        ports = usual
    client, peer = ports or (0, 0)
    return MemberPlace(f"n{number}", client, peer, layout.members[0].certs)


def make_token(layout: Layout) -> None:
    """Write the token for fault verbs into a file that only its owner may read, unless it is there."""
    try:
        descriptor = os.open(layout.token_file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError:
        return
    with os.fdopen(descriptor, "w", encoding="ascii") as file:
        file.write(f"{secrets.token_hex(16)}\n")


def make_certificates(layout: Layout) -> None:
    """Make what members and clients show each other, and make it anew where it is over within a month.

    Raises ConfigError without the package for that.
    """
    from raftkv.lab.cluster import certs as lab

    lab.make(layout.certs, [], ["root"], CERTIFICATE_DAYS, leeway=LEEWAY_DAYS)


def temporary_folder() -> Path:
    """Return the path of a folder, not there yet, that the system may remove one day."""
    return Path(tempfile.gettempdir()).resolve() / f"{TEMPORARY}{secrets.token_hex(6)}"


def is_temporary(folder: Path) -> bool:
    """Tell whether ``temporary_folder`` could have made this path."""
    return folder.parent == Path(tempfile.gettempdir()).resolve() and folder.name.startswith(TEMPORARY)


def link_to(folder: Path, link: Path) -> None:
    """Let later commands find a cluster that is elsewhere; raises ``WrongArguments`` if ``link`` is there."""
    link.parent.mkdir(parents=True, exist_ok=True)
    try:
        link.symlink_to(folder)
    except FileExistsError:
        raise WrongArguments(
            f"{link} is there already, and a temporary cluster has to be found by it; choose another place "
            f"with --data"
        ) from None


def make_folder(layout: Layout) -> None:
    """Create the cluster's folder, or accept an empty one; raises ``NotOurs`` for any other."""
    root = layout.root
    if root.exists() and not root.is_dir():
        raise NotOurs(f"{root} is not a folder; choose another one with --data")
    if root.is_dir() and any(path.name != LOCK for path in root.iterdir()):
        raise NotOurs(
            f"{root} is not empty and raftkv did not make it (it holds no {MARKER}); "
            f"choose another folder with --data"
        )
    root.mkdir(mode=0o700, parents=True, exist_ok=True)


def save(layout: Layout) -> None:
    """Write the marker, whole or not at all."""
    content = {
        "format": FORMAT,
        "token": layout.token,
        "flags": list(layout.flags),
        "made_folder": layout.made_folder,
        "chaos": layout.chaos,
        "core": layout.core,
        "core_on": list(layout.core_on),
        "changed": layout.changed,
        "temporary": layout.temporary,
        "tls": layout.tls,
        "members": [
            {name: value for name, value in member._asdict().items() if name != "certs"}
            for member in layout.members
        ],
    }
    draft = layout.root / f"{MARKER}.new"
    draft.write_text(json.dumps(content, indent=2) + "\n", encoding="utf-8")
    draft.replace(layout.root / MARKER)


def load(root: Path) -> Layout:
    """Read the marker; raises ``NoCluster`` when there is none, ``NotOurs`` when it makes no sense."""
    marker = root / MARKER
    try:
        content = json.loads(marker.read_text(encoding="utf-8"))
    except (FileNotFoundError, NotADirectoryError):
        raise NoCluster(f"there is no cluster in {root}; start one with: {verb('up')}") from None
    except ValueError as error:
        raise NotOurs(
            f"{marker} can't be read: {error}; look into the folder and remove it yourself"
        ) from None
    try:
        members = tuple(_member(fields) for fields in content["members"])
        if content["format"] != FORMAT or not members:
            raise ValueError(f"format {content['format']!r}")
        flags = tuple(str(flag) for flag in content["flags"])
        found = Layout(
            root,
            members,
            str(content["token"]),
            flags,
            bool(content["made_folder"]),
            # What earlier versions did not write is as it was with them.
            chaos=bool(content.get("chaos", False)),
            core=str(content.get("core", "")),
            core_on=tuple(str(name) for name in content.get("core_on", ())),
            changed=bool(content.get("changed", False)),
            temporary=str(content.get("temporary", "")),
        )
        return found.with_tls() if content.get("tls", False) else found
    except (KeyError, TypeError, ValueError) as error:
        raise NotOurs(
            f"{marker} was not written by this version of raftkv ({type(error).__name__}: {error})"
        ) from None


def _member(fields: Mapping[str, object]) -> MemberPlace:
    name = str(fields["name"])
    # A name becomes a folder that `clean` removes: nothing but n1, n2, ... may get that far.
    if not (name.startswith("n") and name[1:].isascii() and name[1:].isdigit()):
        raise ValueError(f"member name {name!r}")
    return MemberPlace(name, _port(fields["client_port"]), _port(fields["peer_port"]))


def _port(value: object) -> int:
    if not isinstance(value, int) or not 0 < value < 65536:
        raise ValueError(f"port {value!r}")
    return value
