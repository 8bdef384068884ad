"""The messages of a watch stream in words, for reports. Their nested fields are too long to read."""

from raftkv.schema.kv import KeyValue
from raftkv.schema.watch import Event, EventType, FilterType, WatchCreateRequest, WatchRequest, WatchResponse
from raftkv.text.values import plain


def text_of(message: object) -> str:
    """Return a request or a response in words if it is about a watch, and otherwise by its fields."""
    if isinstance(message, WatchRequest) and message.create_request:
        return f"watch {watched(message.create_request)}"
    if isinstance(message, WatchResponse):
        where = f" at revision {message.header.revision}" if message.header else ""
        return f"for watch {message.watch_id}{where}: {_content_of(message)}"
    return plain(message)


def watched(request: WatchCreateRequest) -> str:
    """Describe the keys of a watch, its start, and the options that are set."""
    text = f"key {plain(request.key)}"
    if request.range_end:
        text = f"the keys from {plain(request.key)} up to {plain(request.range_end)}"
    if request.start_revision:
        text += f" from revision {request.start_revision}"
    options = [name for name in ("progress_notify", "prev_kv", "fragment") if getattr(request, name)]
    options += [kind.name.lower() for kind in FilterType if kind in request.filters]
    if request.watch_id:
        options.append(f"id {request.watch_id}")
    return f"{text} ({', '.join(options)})" if options else text


def change_in(event: Event) -> str:
    """Describe an event by its kind, key and revision."""
    kv, kind = event.kv or KeyValue(), "deletion" if event.type == EventType.DELETE else "put"
    return f"the {kind} of {plain(kv.key)} at revision {kv.mod_revision}"


def _content_of(response: WatchResponse) -> str:
    if response.compact_revision:
        return f"canceled with compact revision {response.compact_revision}"
    if response.canceled:
        outcome = "refused" if response.created else "canceled"
        return f"{outcome} ({response.cancel_reason})" if response.cancel_reason else outcome
    if response.created:
        return "created"
    events = ", ".join(map(change_in, response.events))
    return f"a fragment with {events}" if response.fragment else events or "progress"
