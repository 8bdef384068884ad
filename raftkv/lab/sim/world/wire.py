"""The simulated clients' side of gRPC: request headers, response frames, and the error for a status."""

from collections.abc import Iterator
from functools import cache, lru_cache
from importlib import import_module
from urllib.parse import unquote

from raftkv import errors
from raftkv.client.errors import OutcomeUnknown
from raftkv.lab.sim.world.calls import Metadata
from raftkv.lab.workloads.port import is_definite
from raftkv.schema.methods import METHODS, Kind, Method
from raftkv.server.api.grpc.frames import STATUS_OK
from raftkv.server.api.status import DEADLINE_EXCEEDED, INTERNAL_CODE, status_of

FRAME_HEADER_BYTES = 9
INVALID_ARGUMENT_CODE = 3

UNARY_METHODS = {method.request: method for method in METHODS if method.kind is Kind.UNARY}
STREAM_METHODS = {method.request: method for method in METHODS if method.kind is not Kind.UNARY}


class DeadlineExceeded(OutcomeUnknown):
    """The member ended a call at the client's deadline."""


class InternalError(OutcomeUnknown):
    """The member ended a call with a status that etcd's clients do not know."""


def method_of(request: object, *, is_unary: bool) -> Method:
    """Return the method for a request. A unary keepalive or backup is a stream with one request."""
    if is_unary and type(request) in UNARY_METHODS:
        return UNARY_METHODS[type(request)]
    return STREAM_METHODS[type(request)]


@cache
def response_class(method: Method) -> type:
    """Return the class of a method's responses, which is named after that of its request."""
    name = method.request.__name__.removesuffix("Request") + "Response"
    cls: type = getattr(import_module(method.request.__module__), name)
    return cls


def headers_of(method: Method, metadata: Metadata) -> dict[str, str]:
    """Return the request headers of a call."""
    headers = {":path": method.grpc_path}
    if metadata.token:
        headers["token"] = metadata.token
    if metadata.timeout_seconds is not None:
        headers["grpc-timeout"] = f"{round(metadata.timeout_seconds * 1e6)}u"
    if metadata.needs_leader:
        headers["hasleader"] = "true"
    return headers


def frames_in(data: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yield the type, the stream id and the payload of each HTTP/2 frame (RFC 9113 §4.1)."""
    while data:
        size, kind, stream_id = int.from_bytes(data[:3]), data[3], int.from_bytes(data[5:FRAME_HEADER_BYTES])
        end = FRAME_HEADER_BYTES + size
        yield kind, stream_id, data[FRAME_HEADER_BYTES:end]
        data = data[end:]


@lru_cache(maxsize=256)
def status_in(trailers: bytes) -> tuple[int, str]:
    """Return the code and the text in a header block of plain literals (RFC 7541 §6.2.2)."""
    fields, rest = {}, trailers.removeprefix(STATUS_OK)
    while rest:
        name, rest = _split_string(rest.removeprefix(b"\0"))
        fields[name], rest = _split_string(rest)
    return int(fields["grpc-status"]), unquote(fields["grpc-message"])


def _split_string(data: bytes) -> tuple[str, bytes]:
    """Return the first string, and the bytes after it. A length from 127 on takes several bytes (§5.1)."""
    size, start = data[0], 1
    continues = size == 127
    while continues:
        size += (data[start] & 127) << 7 * (start - 1)
        continues = data[start] >= 128
        start += 1
    return data[start : start + size].decode(), data[start + size :]


def _instance(cls: type[errors.RaftKvError], *text: str) -> errors.RaftKvError:
    """Create an error without the details that its constructor wants, which a client never learns."""
    return cls.__new__(cls, *text)


def _errors_by_text() -> dict[str, type[errors.RaftKvError]]:
    """Invert ``status_of``. Of errors that share a text, a client assumes the one that promises most."""
    classes = [
        one for one in vars(errors).values() if isinstance(one, type) and issubclass(one, errors.RaftKvError)
    ]
    samples = [_instance(cls) for cls in classes if cls is not errors.MessageTooLarge]
    found: dict[str, type[errors.RaftKvError]] = {}
    for sample in sorted(samples, key=is_definite, reverse=True):
        status = status_of(sample)
        if status.code != INTERNAL_CODE:
            found.setdefault(status.text, type(sample))
    return found


_ERRORS = _errors_by_text()


def error_of(code: int, text: str) -> errors.RaftKvError:
    """Return the error that a client concludes from a status. Like etcd's clients, it goes by the text."""
    if code == DEADLINE_EXCEEDED.code:
        return DeadlineExceeded(text)
    if (cls := _ERRORS.get(text.partition(": raftkv allows")[0])) is not None:
        return _instance(cls, text)
    if "larger than max" in text:
        return _instance(errors.MessageTooLarge, text)
    if code == INVALID_ARGUMENT_CODE:
        return errors.InvalidRequest(text)
    return InternalError(text) if code == INTERNAL_CODE else OutcomeUnknown(text)
