"""Reader for a backup as curl saves it from ``POST /v3/maintenance/snapshot``.

Such a download is a sequence of JSON responses, each with a chunk of the backup in base64. The last chunk is
the SHA-256 of the others.
"""

import io
import json
import os
import re
from array import array
from base64 import b64decode
from bisect import bisect_right
from contextlib import suppress
from hashlib import sha256
from typing import Any, TextIO

from raftkv.errors import NotABackup

MAX_RESPONSE_CHARS = 4 << 20
"""A longer response is refused. Those of raftkv and etcd have about 44,000 characters."""

MAX_QUOTED_CHARS = 300
"""A longer error of the server is cut."""

DOWNLOAD_COMMAND = "curl -X POST URL/v3/maintenance/snapshot -o FILE"

_AUTH_ERRORS = "user name is empty|auth token|permission denied|revision of auth store"


class DownloadReader(io.RawIOBase):
    """The backup inside a download, as a read-only file. The constructor verifies it, and raises NotABackup.

    etcd's format needs random access. So the reader indexes the responses, and decodes a chunk again when it
    is read. It holds one chunk in memory, and needs no temporary file.
    """

    def __init__(self, text: TextIO, name: str) -> None:
        self._text = text
        self._name = name
        self._text_positions: list[int] = []  # of each chunk's response
        self._offsets = array("Q", [0])  # of each chunk in the backup, and then of its end
        self._position = 0
        self._chunk_number = -1
        self._chunk = b""
        self._skip_headers()
        self._index_and_verify()

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        origins = {os.SEEK_SET: 0, os.SEEK_CUR: self._position, os.SEEK_END: self._offsets[-1]}
        self._position = origins[whence] + offset
        return self._position

    def readinto(self, buffer: Any) -> int:
        if self._position >= self._offsets[-1]:
            return 0
        number = bisect_right(self._offsets, self._position) - 1
        if number != self._chunk_number:
            self._text.seek(self._text_positions[number])
            self._chunk = self._decode(self._next_response(), number)
            self._chunk_number = number
        start = self._position - self._offsets[number]
        data = self._chunk[start : start + len(buffer)]
        buffer[: len(data)] = data
        self._position += len(data)
        return len(data)

    def _skip_headers(self) -> None:
        """Move past the HTTP headers that ``curl -i`` saves. A proxy adds a block of its own."""
        body = 0
        while self._next_line().startswith("HTTP/"):
            while self._next_line().strip():
                continue
            body = self._text.tell()
        self._text.seek(body)

    def _index_and_verify(self) -> None:
        hashed, last_chunk = sha256(), b""
        position = self._text.tell()
        while response := self._next_response():
            hashed.update(last_chunk)
            last_chunk = self._decode(response, len(self._text_positions))
            self._text_positions.append(position)
            self._offsets.append(self._offsets[-1] + len(last_chunk))
            position = self._text.tell()
        if len(last_chunk) != hashed.digest_size:
            raise self._cut_short()
        if last_chunk != hashed.digest():
            raise NotABackup(
                self._name, "the download is damaged: the SHA-256 at its end is wrong; download it again"
            )

    def _next_line(self) -> str:
        return self._text.readline(MAX_RESPONSE_CHARS)

    def _next_response(self) -> str:
        """Return the text of the next response, or "" at the end of the file."""
        while (response := self._next_line()).isspace():
            continue
        if response.strip() == "{":  # indented, as by jq
            while len(response) < MAX_RESPONSE_CHARS and (line := self._next_line()):
                response += line
                if line.startswith("}"):
                    break
        return response

    def _decode(self, response: str, number: int) -> bytes:
        """Return the chunk in the response that was read last. ``number`` counts from 0."""
        try:
            value = json.loads(response)
        except ValueError, RecursionError:
            if response.count("{") > response.count("}") and not self._next_response():
                raise self._cut_short() from None
            value = None
        match value:
            case {"result": {"blob": str(blob)}} if blob:
                with suppress(ValueError):
                    return b64decode(blob, validate=True)
            case {"error": {"message": str(message)}} | {"error": str(message)} | {"message": str(message)}:
                raise self._server_error(message)
        raise NotABackup(
            self._name,
            f"response {number + 1} of this download is not part of a backup: {response.strip()[:60]!r}; "
            f"download one with: {DOWNLOAD_COMMAND}",
        )

    def _cut_short(self) -> NotABackup:
        return NotABackup(
            self._name, "the download was cut short, so the end of the backup is missing; download it again"
        )

    def _server_error(self, message: str) -> NotABackup:
        advice = f"download a backup with: {DOWNLOAD_COMMAND}"
        if re.search(_AUTH_ERRORS, message):
            advice = f"get root's token from /v3/auth/authenticate, and {advice} -H 'Authorization: TOKEN'"
        return NotABackup(
            self._name, f"the download holds an error of the server: {message[:MAX_QUOTED_CHARS]}; {advice}"
        )
