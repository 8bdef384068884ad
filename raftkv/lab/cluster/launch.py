"""How a member process is called, and what it left in its log file."""

import os
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import raftkv
from raftkv.lab.cluster.layout import Layout, MemberPlace

_BLOCK = 64 * 1024


def command(layout: Layout, member: MemberPlace) -> list[str]:
    """Return the command line for a member of a local cluster."""
    return [
        sys.executable,
        *("-m", "raftkv", "serve"),
        *("--name", member.name),
        *("--data-dir", str(layout.data(member))),
        *("--listen-client-urls", member.client_url),
        *("--advertise-client-urls", member.client_url),
        *("--listen-peer-urls", member.peer_url),
        *("--initial-advertise-peer-urls", member.peer_url),
        *("--initial-cluster", layout.initial_cluster()),
        *("--initial-cluster-token", layout.token),
        *(("--initial-cluster-state", "existing") if layout.changed else ()),
        *(("--chaos", "true", "--chaos-token-file", str(layout.token_file)) if layout.chaos else ()),
        *(certificate_flags(layout.certs) if layout.tls else ()),
        *(("--core", core, "--check-rules", "true") if (core := layout.core_of(member)) else ()),
        *layout.flags,
    ]


def certificate_flags(directory: Path) -> Iterator[str]:
    """Yield the TLS flags for the files that ``certs.make`` writes. Only peers must present certificates."""
    for flag, file in (
        ("cert-file", "server.pem"),
        ("key-file", "server-key.pem"),
        ("peer-cert-file", "peer.pem"),
        ("peer-key-file", "peer-key.pem"),
        ("peer-trusted-ca-file", "peer-ca.pem"),
    ):
        yield from (f"--{flag}", str(directory / file))


def environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the environment for a member: ``environ`` without its ``RAFTKV_`` settings.

    ``PYTHONPATH`` is set so that members run the same raftkv as this process, even if it is not installed.
    """
    kept = {name: value for name, value in environ.items() if not name.startswith("RAFTKV_")}
    source = str(Path(raftkv.__file__).resolve().parent.parent)
    kept["PYTHONPATH"] = os.pathsep.join(filter(None, [source, environ.get("PYTHONPATH", "")]))
    kept["PYTHONUNBUFFERED"] = "1"
    return kept


class Tail(NamedTuple):
    """The last lines of a file, and the file's size in bytes when they were read."""

    lines: list[str]
    end: int


def tail(path: Path, count: int) -> Tail:
    """Return the last ``count`` lines of a text file. A missing file has no lines."""
    try:
        with path.open("rb") as file:
            end = file.seek(0, os.SEEK_END)
            start, data, size = end, b"", _BLOCK
            while start > 0 and data.count(b"\n") <= count:
                start = max(0, end - size)
                size *= 2
                file.seek(start)
                data = file.read(end - start)
    except FileNotFoundError:
        return Tail([], 0)
    return Tail(data.decode("utf-8", "replace").splitlines()[-count:] if count else [], end)
