"""Recognition of backups, and of the files that are mistaken for them, by their first bytes."""

import json
import re
from io import BytesIO

from raftkv.platform import console
from raftkv.server.etcd_format.bolt import is_bolt
from raftkv.server.storage.snapshot_format import MAGIC

START_BYTES = 4096
"""The length of the ``start`` of a file that these functions need."""

_COMPRESSORS = (
    (b"\x1f\x8b", "gzip", ".gz"),
    (b"BZh", "bzip2", ".bz2"),
    (b"\xfd7zXZ\0", "xz", ".xz"),
    (b"\x28\xb5\x2f\xfd", "zstd", ".zst"),
)
_TAR_MAGIC_OFFSET = 257
_OFFICE_SUFFIXES = (".xlsx", ".docx", ".ods", ".odt")
"""These documents are ZIP archives too, but unpacking them does not help."""


def unpacking_advice(start: bytes, name: str) -> str:
    """Say what kind of archive the file ``name`` is, and how to unpack it. Return "" for other files."""
    file = console.quote(name)
    if start.startswith(b"PK\x03\x04") and not name.lower().endswith(_OFFICE_SUFFIXES):
        return f"this is a ZIP archive; unpack it first: unzip {file}"
    if start.startswith((b"ustar\0", b"ustar  \0"), _TAR_MAGIC_OFFSET):
        return f"this is a tar archive; unpack it first: tar -xf {file}"
    for magic, program, suffix in _COMPRESSORS:
        if not start.startswith(magic):
            continue
        if name.endswith((f".tar{suffix}", ".tgz")):
            command = f"tar -xf {file}"
        elif name.endswith(suffix):
            command = f"{program} -dk {file}"
        else:  # the program would refuse this name
            command = f"{program} -d < {file} > {console.quote(f'{name}.unpacked')}"
        return f"this file is compressed with {program}; unpack it first: {command}"
    return ""


def text_of(start: bytes) -> str:
    """Return the start of a file as text, without its BOM and surrounding white space."""
    return start.decode(json.detect_encoding(start), "replace").strip()


def is_response(start: bytes) -> bool:
    """Return whether a file holds a stream or an error of the JSON API, with or without HTTP headers."""
    return re.match(r'HTTP/\d|\{\s*"(result|error|code)"', text_of(start)) is not None


def is_backup(start: bytes) -> bool:
    """Return whether a file is a backup in either format, or a download of one."""
    is_download = is_response(start) and '"blob"' in text_of(start)
    return is_download or start.startswith(MAGIC) or is_bolt(BytesIO(start))


def is_export(start: bytes) -> bool:
    """Return whether a file has the header of ``raftkv export``, or a line with a key."""
    return re.search(r'^\{\s*("format":\s*"raftkv-export/|"key":)', text_of(start), re.MULTILINE) is not None
