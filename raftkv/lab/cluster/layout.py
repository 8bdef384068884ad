"""The on-disk layout of a local cluster: its directory, marker file, member names and ports."""

import json
import os
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
lazy import secrets
lazy import tempfile

from raftkv.lab.cluster.errors import NoCluster, NotOurs, UnknownMember, WrongArguments, command_hint
from raftkv.platform import files, require_unix
from raftkv.tls.trust import Tls
lazy from raftkv.lab.cluster import certs
lazy from raftkv.server.datadir.layout import DRAFT, MEMBER, OLD_MEMBER_PREFIX

DEFAULT_FOLDER = ".raftkv"
MARKER = "raftkv-cluster.json"
MARKER_DRAFT = f"{MARKER}.new"
CLEANED = "raftkv-cleaned.txt"
"""Takes the marker's place if ``clean`` leaves a user's files, so that ``up`` knows the directory again."""
LOCK = "lock"
GITIGNORE = ".gitignore"
NOTES = {
    GITIGNORE: b"# Created by raftkv: this directory holds logs and private keys.\n*\n",
    CLEANED: b"raftkv has deleted its cluster here, and left your files. `up` can use the directory again.\n",
}
"""Files that raftkv writes with a fixed text. One with another text is the user's."""
TOKEN = "chaos-token"  # noqa: S105 - a file's name
CERTS = "certs"
API_SERVER = "kube-apiserver"
FORMAT = 1
HOST = "127.0.0.1"
CERTIFICATE_DAYS = 365
RENEW_WITHIN_DAYS = 30
DEFAULT_PORTS = (2379, 2380, 22379, 22380, 32379, 32380, 42379, 42380, 52379, 52380)
"""Client and peer ports of n1, n2, ..., following the convention of etcd's local cluster."""
MAX_MEMBERS = len(DEFAULT_PORTS) // 2
DEFAULT_ELECTION_SECONDS = 1.0
"""The election timeout of ``raftkv serve``, whose configuration is too slow to import here."""
TEMPORARY_PREFIX = "raftkv-"
"""Name prefix of the directories of temporary clusters, which ``down`` deletes."""
MOVE_PREFIX = "moving-"
"""Name prefix of the directory in which a move to other ports writes a member; see ``moving.py``."""


class MemberPlace(NamedTuple):
    """A member's name and its two TCP ports on the loopback interface.

    ``certs`` is the directory of the cluster's certificates, or "" without TLS.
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
        """TLS settings with which clients verify the member, or None without TLS."""
        return Tls(cacert=f"{self.certs}/ca.pem") if self.certs else None

    @property
    def peer_tls(self) -> Tls | None:
        """TLS settings with which the member's peer port accepts a request, or None without TLS."""
        if not self.certs:
            return None
        return Tls(f"{self.certs}/peer-ca.pem", f"{self.certs}/peer.pem", f"{self.certs}/peer-key.pem")

    @property
    def _scheme(self) -> str:
        return "https" if self.certs else "http"


class Layout(NamedTuple):
    """A cluster's stored configuration.

    ``flags`` are passed to each member unchanged. ``chaos`` enables fault injection. ``core`` replaces
    raftkv's consensus core on the members in ``core_on``, or on all if that is empty. ``changed`` is true
    once a member has been added or removed. ``temporary`` is the path of the link to a temporary cluster,
    which ``down`` deletes along with the data; it is "" for a permanent cluster. ``tls`` enables TLS for
    peers and clients. ``have_run`` names the members that must have data, because they have responded
    once or were restored. ``for_test`` marks the cluster of a test, which no command of the user means.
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
    have_run: frozenset[str] = frozenset()
    for_test: bool = False

    def folder(self, member: MemberPlace) -> Path:
        """Return the directory that holds all of a member's files."""
        return self.root / member.name

    def data(self, member: MemberPlace) -> Path:
        """Return the member's ``--data-dir``."""
        return self.folder(member) / "data"

    def has_data(self, member: MemberPlace) -> bool:
        """Return whether the member has any of the files without which it would start as a new one."""
        directory = self.data(member) / "member"
        patterns = ("wal/*.wal", "snap/identity.json", "snap/*.snap*", "snap/db", "raftkv/member*")
        return any(any(directory.glob(pattern)) for pattern in patterns)

    def has_lost_data(self, member: MemberPlace) -> bool:
        """Return whether the member once had data, and has none now."""
        return member.name in self.have_run and not self.has_data(member)

    def has_failed(self, member: MemberPlace) -> bool:
        """Return whether starting the member is likely to fail: it did last time, or its data is lost."""
        return self.failure_file(member).exists() or self.has_lost_data(member)

    def start_failure(self, member: MemberPlace) -> str:
        """Return why the member's last start failed; "" if it did not, or if its data showed the cause."""
        try:
            return self.failure_file(member).read_text(encoding="utf-8", errors="replace")
        except OSError:
            return ""

    def unsettled_moves(self) -> list[Path]:
        """Return the directories that a move to other ports has left in the members' data directories."""
        return [path for member in self.members for path in self.data(member).glob(f"{MOVE_PREFIX}local-*")]

    def answered_file(self, member: MemberPlace) -> Path:
        """Return the file with which releases up to 0.11.0 marked that the member had once responded."""
        return self.folder(member) / "answered"

    def failure_file(self, member: MemberPlace) -> Path:
        """Return the file that exists from a failed start of the member until its next start."""
        return self.folder(member) / "failed"

    def log(self, member: MemberPlace) -> Path:
        """Return the file that receives the member's stdout and stderr."""
        return self.folder(member) / "log"

    def log_start_file(self, member: MemberPlace) -> Path:
        """Return the file that holds the size of the member's log at its last start, in bytes."""
        return self.folder(member) / "log-start"

    def process_file(self, member: MemberPlace) -> Path:
        """Return the file that identifies the member's process."""
        return self.folder(member) / "process.json"

    def own_paths(self, member: MemberPlace) -> list[Path]:
        """Return the files that raftkv may write for a member, and the directories of data that it has."""
        log, process = self.log(member), self.process_file(member)
        marks = (self.answered_file(member), self.failure_file(member), self.log_start_file(member))
        data = self.data(member)
        patterns = (MEMBER, DRAFT, f"{OLD_MEMBER_PREFIX}*", f"{MOVE_PREFIX}local-*")
        directories = [path for pattern in patterns for path in data.glob(f"{pattern}/")]
        drafts = process.parent.glob(f"{process.name}.*.new")
        return [*marks, log, log.with_suffix(".1"), process, *drafts, *directories]

    def core_of(self, member: MemberPlace) -> str:
        """Return the core that a member runs, or "" for the built-in one."""
        return self.core if not self.core_on or member.name in self.core_on else ""

    @property
    def certs(self) -> Path:
        """The certificate directory, which exists only with ``tls``."""
        return self.root / CERTS

    @property
    def ports(self) -> tuple[int, ...]:
        """Each member's client port and peer port, in the order of ``--ports``."""
        return tuple(port for member in self.members for port in (member.client_port, member.peer_port))

    def with_ports(self, ports: Sequence[int]) -> Layout:
        """Return this layout with other ports, given in the order of ``--ports``."""
        members = tuple(
            member._replace(client_port=client, peer_port=peer)
            for member, client, peer in zip(self.members, ports[::2], ports[1::2], strict=True)
        )
        return self._replace(members=members)

    def with_flags(self, values: Mapping[str, str]) -> Layout:
        """Return this layout with these values for flags of ``serve``, by name. "" removes a flag."""
        wanted = [f"--{name}={value}" for name, value in values.items() if value]
        replaced = tuple(f"--{name}=" for name in values)
        kept = [word for word in self.flags if word in wanted or not word.startswith(replaced)]
        return self._replace(flags=(*kept, *(word for word in wanted if word not in kept)))

    @property
    def settings(self) -> dict[str, str]:
        """The values that ``with_flags`` has given, by the flags' names."""
        pairs = (word.removeprefix("--").partition("=") for word in self.flags)
        return {name: value for name, equals, value in pairs if equals}

    @property
    def election_seconds(self) -> float:
        """The members' election timeout, as ``up`` has set it."""
        milliseconds = self.settings.get("election-timeout", "")
        return int(milliseconds) / 1000 if milliseconds.isdecimal() else DEFAULT_ELECTION_SECONDS

    def with_tls(self) -> Layout:
        """Return this layout with TLS enabled. ``make_certificates`` creates the files it needs."""
        members = tuple(member._replace(certs=str(self.certs)) for member in self.members)
        return self._replace(members=members, tls=True)

    @property
    def token_file(self) -> Path:
        """The file with the fault-injection token, which exists while ``chaos`` is on."""
        return self.root / TOKEN

    def member(self, name: str) -> MemberPlace:
        """Find a member by name, as ``n1`` or ``1``. Raises ``UnknownMember``."""
        for member in self.members:
            if name in (member.name, member.name[1:]):
                return member
        names = ", ".join(member.name for member in self.members)
        hint = f"; to see their roles: {command_hint('status')}" if name in ("leader", "follower") else ""
        raise UnknownMember(f"there is no member {name!r} in this cluster; its members are {names}{hint}")

    def initial_cluster(self) -> str:
        """Return the value of ``--initial-cluster``."""
        return ",".join(f"{member.name}={member.peer_url}" for member in self.members)


def default_root(environ: Mapping[str, str], cwd: Path) -> Path:
    """Return the cluster's directory when ``--data`` is not given: ``RAFTKV_DATA`` or ``.raftkv``."""
    chosen = environ.get("RAFTKV_DATA", "")
    return cwd / chosen if chosen else cwd / DEFAULT_FOLDER


def nearest_root(environ: Mapping[str, str], cwd: Path) -> Path:
    """Like ``default_root``, but without a ``.raftkv`` here, take the nearest above if it is this user's."""
    here = default_root(environ, cwd)
    above = None if environ.get("RAFTKV_DATA") or os.path.lexists(here) else root_above(cwd)
    return above if above and files.is_own_directory(above) else here  # its marker chooses the code to run


def root_above(cwd: Path) -> Path | None:
    """Return the nearest ``.raftkv`` in the parents of a directory, whoever owns it, unless it is cleaned."""
    roots = filter(os.path.isdir, (parent / DEFAULT_FOLDER for parent in cwd.parents))
    return next((root for root in roots if not has_note(root, CLEANED)), None)


def members_with_data(root: Path) -> Layout | None:
    """Return a stand-in for a lost marker file, with each member that has data. Its ports are unknown."""
    names = sorted(path.name for path in root.glob("n*") if re.fullmatch("n[0-9]+", path.name))
    layout = Layout(root, (), token="", flags=(), made_folder=False)
    members = tuple(filter(layout.has_data, (MemberPlace(name, 0, 0) for name in names)))
    return layout._replace(members=members) if members else None


def parse_ports(text: str) -> tuple[int, ...]:
    """Parse ``CLIENT,PEER,CLIENT,PEER,...``. Raises ``WrongArguments``."""
    parts = [part.strip() for part in text.split(",")]
    if not all(part.isascii() and part.isdigit() and 0 < int(part) < 65536 for part in parts):
        raise WrongArguments(f"--ports {text}: expected comma-separated numbers from 1 to 65535, or auto")
    ports = tuple(int(part) for part in parts)
    if len(set(ports)) != len(ports):
        raise WrongArguments(f"--ports {text}: a port is named twice")
    return ports


def plan(root: Path, size: int, ports: Sequence[int] = (), flags: Sequence[str] = ()) -> Layout:
    """Return the layout for a new cluster of ``size`` members, without writing anything."""
    ports = tuple(ports) or DEFAULT_PORTS[: 2 * size]
    if not 1 <= size <= MAX_MEMBERS:
        raise WrongArguments(f"a local cluster has 1 to {MAX_MEMBERS} members, not {size}")
    if len(ports) != 2 * size:
        raise WrongArguments(
            f"{size} members need {2 * size} ports (a client port and a peer port each), got {len(ports)}"
        )
    members = tuple(MemberPlace(f"n{i + 1}", ports[2 * i], ports[2 * i + 1]) for i in range(size))
    return Layout(root, members, new_cluster_token(), tuple(flags), made_folder=not root.exists())


def new_cluster_token() -> str:
    """Return a value for ``--initial-cluster-token``.

    It is part of the cluster id, so the members reject a leftover member of an earlier cluster on the same
    ports instead of mixing two histories.
    """
    return f"local-{_random_hex(6)}"


def next_member(layout: Layout, ports: Sequence[int] = ()) -> MemberPlace:
    """Choose the name and ports for one more member. Raises ``WrongArguments``.

    The name is the lowest free one. ``ports`` are the client port and the peer port. They default to the
    name's usual ports if it has any and the other members use theirs, and to 0 otherwise.
    """
    if len(ports) not in (0, 2):
        raise WrongArguments(f"a member needs two ports (a client port and a peer port), got {len(ports)}")
    names = {member.name for member in layout.members}
    number = next(number for number in range(1, len(names) + 2) if f"n{number}" not in names)
    usual = DEFAULT_PORTS[2 * (number - 1) : 2 * number]  # empty beyond ``MAX_MEMBERS``
    others_use_theirs = all(member.client_port in DEFAULT_PORTS for member in layout.members)
    if not ports and others_use_theirs:
        ports = usual
    client, peer = ports or (0, 0)
    return MemberPlace(f"n{number}", client, peer, layout.members[0].certs)


def names_of(members: Sequence[MemberPlace]) -> str:
    """Return the members' names for a message."""
    return ", ".join(member.name for member in members)


def _random_hex(size: int) -> str:
    return secrets.token_hex(size)


def make_token(layout: Layout) -> None:
    """Create the fault-injection token file, readable only by its owner, unless it exists."""
    if layout.token_file.is_file() and not layout.token_file.stat().st_size:
        layout.token_file.unlink()  # an earlier call was interrupted
    try:
        descriptor = files.open_file(layout.token_file, os.O_WRONLY | os.O_CREAT | os.O_EXCL)
    except FileExistsError:
        return
    with os.fdopen(descriptor, "w", encoding="ascii") as file:
        file.write(f"{_random_hex(16)}\n")


def is_token_private(layout: Layout) -> bool:
    """Return whether a member would accept the token file. No file is private on a disk without modes."""
    status = layout.token_file.stat()
    return files.is_own(status) and files.is_private(status)


def make_certificates(layout: Layout, warn: Callable[[str], None]) -> None:
    """Create missing certificates, and renew those that expire within ``RENEW_WITHIN_DAYS``.

    Raises ``ConfigError`` if the package ``cryptography`` is not installed, or if the members lack a
    valid certificate and it cannot be issued. It calls ``warn`` if that will soon be so.
    """
    certs.make(
        layout.certs,
        hosts=[],
        clients=["root"],
        days=CERTIFICATE_DAYS,
        leeway=RENEW_WITHIN_DAYS,
        required=certs.MEMBER_FILES,
        warn=warn,
    )


def temporary_directory() -> Path:
    """Return an unused path in the system's temporary directory."""
    return _system_temporary_directory() / f"{TEMPORARY_PREFIX}{_random_hex(6)}"


def is_temporary(folder: Path) -> bool:
    """Return whether ``temporary_directory`` could have produced this path."""
    has_generated_name = re.fullmatch(f"{TEMPORARY_PREFIX}[0-9a-f]{{12}}", folder.name) is not None
    return has_generated_name and folder.parent == _system_temporary_directory()


def _system_temporary_directory() -> Path:
    return Path(tempfile.gettempdir()).resolve()


def link_to(folder: Path, link: Path) -> None:
    """Create the link through which later commands find a temporary cluster.

    Raises ``WrongArguments`` if ``link`` exists.
    """
    require_unix("--tmp, which creates a symbolic link,")
    link.parent.mkdir(parents=True, exist_ok=True)
    try:
        link.symlink_to(folder)
    except FileExistsError:
        raise WrongArguments(
            f"{link} already exists, and a temporary cluster needs that path for a link; choose another "
            f"path with --data"
        ) from None


def make_directory(layout: Layout) -> None:
    """Create the cluster's directory, or accept one that is empty or cleaned. Raises ``NotOurs``."""
    root = layout.root
    if root.exists() and not root.is_dir():
        raise NotOurs(f"{root} is not a directory; choose another path with --data")
    if has_note(root, CLEANED):
        check_unused([layout.token_file, *(path for one in layout.members for path in layout.own_paths(one))])
    elif root.is_dir() and any(
        path.name != LOCK and not files.is_left_by_system(path.name) for path in root.iterdir()
    ):
        message = (
            f"{root} is not empty and raftkv did not create it (it has no {MARKER}); "
            f"choose another directory with --data"
        )
        if any(layout.folder(member).exists() for member in layout.members):
            message += (
                f"\nif you are restoring a backup, move that directory away, and run: "
                f"{command_hint('up --restore FILE')}\n"
                f"if that file was lost, see: {command_hint('doctor')}"
            )
        raise NotOurs(message)
    is_new = not root.exists()
    root.mkdir(mode=0o700, parents=True, exist_ok=True)
    if is_new and root.name == DEFAULT_FOLDER:
        write_note(root, GITIGNORE)


def check_unused(paths: Iterable[Path]) -> None:
    """Raise ``NotOurs`` if one of these paths exists, which raftkv is about to use for the first time."""
    for path in filter(os.path.lexists, paths):
        raise NotOurs(f"raftkv did not create {path} and needs that path; move it away")


def write_note(root: Path, name: str) -> None:
    """Write one of ``NOTES``, unless a file has its name."""
    if not os.path.lexists(root / name):
        files.write_atomically(root / name, NOTES[name], 0o666)


def has_note(root: Path, name: str) -> bool:
    """Return whether a directory has a file that ``write_note`` has written."""
    with suppress(OSError):
        return name in NOTES and (root / name).read_bytes() == NOTES[name]
    return False


def remove_note(root: Path, name: str) -> None:
    """Delete a file that ``write_note`` has written."""
    if has_note(root, name):
        (root / name).unlink()


def save(layout: Layout) -> None:
    """Write the marker file atomically and durably."""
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
        "have_run": sorted(layout.have_run),
        "for_test": layout.for_test,
        "members": [
            {name: value for name, value in member._asdict().items() if name != "certs"}
            for member in layout.members
        ],
    }
    draft = layout.root / MARKER_DRAFT
    with draft.open("w", encoding="utf-8") as file:
        print(json.dumps(content, indent=2), file=file, flush=True)
        files.sync_all(file.fileno())
    files.replace(draft, layout.root / MARKER)
    files.sync_directory(layout.root)


def load(root: Path) -> Layout:
    """Read the marker file. Raises ``NoCluster`` if it is missing and ``NotOurs`` if it is invalid."""
    marker = root / MARKER
    try:
        content = json.loads(marker.read_text(encoding="utf-8"))
    except FileNotFoundError, NotADirectoryError:
        raise NoCluster(f"there is no cluster in {root}; start one with: {command_hint('up')}") from None
    except ValueError as error:
        raise NotOurs(
            f"{marker} cannot be read: {error}; inspect the directory and remove it yourself"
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
            # These keys are optional, so that an older marker file still loads.
            chaos=bool(content.get("chaos", False)),
            core=str(content.get("core", "")),
            core_on=tuple(str(name) for name in content.get("core_on", ())),
            changed=bool(content.get("changed", False)),
            temporary=_link_if_temporary(root, str(content.get("temporary", ""))),
            for_test=bool(content.get("for_test", False)),
        )
        have_run = content["have_run"] if "have_run" in content else _infer_have_run(found)
        found = found._replace(have_run=frozenset(map(str, have_run)))
        return found.with_tls() if content.get("tls", False) else found
    except (KeyError, TypeError, ValueError) as error:
        raise NotOurs(
            f"{marker} was not written by this version of raftkv ({type(error).__name__}: {error})"
        ) from None


def settle_have_run(root: Path) -> frozenset[str]:
    """Return the members that have run. The caller holds the cluster's lock, and is about to start some.

    If they had to be inferred, they are saved, because a start creates the log whose absence is the evidence.
    """
    layout = load(root)
    if "have_run" not in json.loads((root / MARKER).read_bytes()):
        save(layout)
    return layout.have_run


def _infer_have_run(layout: Layout) -> list[str]:
    """Return the members that have run, for a marker file of a release before 0.9.8.

    If any member has responded, all have been started. One that has no log has then lost its directory.
    """
    answered = [member for member in layout.members if layout.answered_file(member).exists()]
    deleted = [member for member in layout.members if answered and not layout.log(member).exists()]
    return [member.name for member in (*answered, *deleted)]


def _link_if_temporary(root: Path, link: str) -> str:
    """Return a temporary cluster's recorded link. Return "" for a copy of one, which is there to be kept."""
    is_original = is_temporary(root) or Path(link).resolve() == root
    return link if is_original else ""


def _member(fields: Mapping[str, object]) -> MemberPlace:
    name = str(fields["name"])
    # `clean` deletes the directory of this name, so accept only n1, n2, ...
    if not (name.startswith("n") and name[1:].isascii() and name[1:].isdigit()):
        raise ValueError(f"member name {name!r}")
    return MemberPlace(name, _port(fields["client_port"]), _port(fields["peer_port"]))


def _port(value: object) -> int:
    if not isinstance(value, int) or not 0 < value < 65536:
        raise ValueError(f"port {value!r}")
    return value
