"""Reader for etcd's configuration file (``--config-file``): YAML whose keys are the names of flags.

The file is read as YAML nodes, not as Python values. That gives line numbers for errors, and keeps values
such as ``name: 010`` and ``proxy: off`` as they were written.
"""

import os
import re
from collections.abc import Iterator
from difflib import get_close_matches
from pathlib import Path
from typing import Any

import yaml

from raftkv.cli.admin.etcd_flags import ALL_FLAGS, NOTICE, Warn
from raftkv.cli.admin.flags import ALLOW_LISTS
from raftkv.errors import ConfigError
from raftkv.text.files import TextError, decode

MAX_FILE_BYTES = 128 * 1024
"""A larger file is refused. etcd's sample, with all its comments, has 4 KiB."""

MAX_KEYS = 500
MAX_BRACKETS = 200
MAX_KEY_CHARACTERS = 200
MAX_ALIASES = 20
"""Limits that keep the parser quick on a file that is something else. More is refused."""

MIN_DURATION_NANOSECONDS = 1_000_000
"""A smaller bare duration, other than 0, is refused: its author cannot have meant nanoseconds."""

SECTIONS = {
    "client-transport-security": {
        **{key: key for key in ("cert-file", "key-file", "client-cert-file", "client-key-file")},
        **{key: key for key in ("client-cert-auth", "trusted-ca-file", "auto-tls")},
        "allowed-cn": "client-cert-allowed-cn",
        "allowed-hostname": "client-cert-allowed-hostname",
        "skip-client-san-verification": "peer-skip-client-san-verification",
    },
    "peer-transport-security": {
        **{key: f"peer-{key}" for key in ("cert-file", "key-file", "client-cert-file", "client-key-file")},
        **{key: f"peer-{key}" for key in ("client-cert-auth", "trusted-ca-file", "auto-tls")},
        "allowed-cn": "peer-cert-allowed-cn",
        "allowed-hostname": "peer-cert-allowed-hostname",
        "skip-client-san-verification": "peer-skip-client-san-verification",
    },
    "socket-options": {"reuse-port": "socket-reuse-port", "reuse-address": "socket-reuse-address"},
}
"""The nested parts of the file, with the flag for each of their keys."""

_FORMER_KEYS = ("ca-file", "peer-client-cert-auth")
"""Keys from older sample files of etcd. They ask for client certificates, as ``trusted-ca-file`` does."""

_TOP_LEVEL = {
    **{name: name for name in ALL_FLAGS if name not in ("config-file", "version")},
    "experimental-snapshot-catch-up-entries": "snapshot-catchup-entries",
    "discovery-config": "discovery-endpoints",
}

_CRITICAL = re.compile("security|tls|cert|key|ca-file|crl|cipher|auth|allowed|whitelist|-dir|-urls|initial-")
"""Matches the keys about security, data or identity. An unknown key like these is an error, not a warning."""

_DURATION_FLAG = re.compile("^grpc-keepalive-|corrupt-check-time$|progress-notify-interval$")
_YAML_BOOLEANS = {"yes": "true", "y": "true", "on": "true", "no": "false", "n": "false", "off": "false"}
_TYPOGRAPHIC = re.compile("[\u2018\u2019\u201c\u201d\u201e\u2010-\u2015\u2212\u00a0\u202f\u200b]")
_SYNTAX_ADVICE = (
    ("^```", "remove the Markdown fences"),
    ("\t", "YAML needs spaces, not tabs"),
    ("[\u00a0\u202f]", "replace the no-break space on this line or the one before with a plain space"),
    (r"^\s*(//|/\*|;)", "a comment starts with #"),
    ("", "write `key: value`, and check quotes and indentation"),
)
"""Advice for a syntax error, by a pattern in its line or the one before."""

_WINDOWS_PATH = re.compile(r'"((?:[A-Za-z]:|\.\.?)\\(?!\\)[^"\n]*)"')
"""A path in double quotes whose backslashes are not doubled, as Windows's "Copy as path" gives it."""

_TAG = "tag:yaml.org,2002:"


class _BadLine(Exception):
    """A mistake at a YAML node."""

    def __init__(self, node: Any, reason: str) -> None:
        super().__init__(f"line {node.start_mark.line + 1}: {reason}")


class _Loader(yaml.SafeLoader):  # type: ignore[misc]
    """A loader that limits aliases, each of which repeats the work for a value of any size."""

    aliases = 0

    def compose_node(self, parent: Any, index: Any) -> Any:
        if self.check_event(yaml.AliasEvent):
            self.aliases += 1
            if self.aliases > MAX_ALIASES:
                raise _BadLine(self.peek_event(), f"more than {MAX_ALIASES} aliases; write the values out")
        return super().compose_node(parent, index)

    def scan_flow_scalar(self, style: str) -> Any:
        if not (path := _WINDOWS_PATH.match(self.buffer, self.pointer)):
            return super().scan_flow_scalar(style)
        start = self.get_mark()  # YAML would read the \n of C:\new as a line break
        self.forward(len(path[0]))
        return yaml.ScalarToken(path[1], plain=False, start_mark=start, end_mark=self.get_mark(), style=style)


def read_config_file(path: str, warn: Warn) -> tuple[dict[str, str], dict[str, int]]:
    """Return the values that a file sets and their line numbers, by main flag name. Raises ConfigError."""
    try:
        with Path(path).open("rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
        if len(data) > MAX_FILE_BYTES:
            raise ConfigError(
                f"{path} is larger than {MAX_FILE_BYTES >> 10} KiB: it is not a configuration file"
            )
        flags, lines = _flags(_root(decode(data, path, warn)), lambda text: warn(f"{path}, {text}"))
    except OSError as error:
        raise ConfigError(f"--config-file {path}: {error.strerror or error}") from error
    except (TextError, _BadLine) as error:
        raise ConfigError(f"{path}, {error}") from error
    except RecursionError:
        raise ConfigError(f"{path} is nested too deeply: it is not a configuration file") from None
    if not flags:
        warn(f"{path} sets nothing, so the defaults apply")
    return flags, lines


def _root(text: str) -> Any:
    """Return the root node of the only document, or None if there is none."""
    if text.count("[") + text.count("{") > MAX_BRACKETS:
        raise TextError(
            1, f"more than {MAX_BRACKETS} brackets: this is nested too deeply for a configuration"
        )
    try:
        documents = [node for node in yaml.compose_all(text, _Loader) if not _is_null(node)]
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark
        began = f" ({error.context} at line {error.context_mark.line + 1})" if error.context_mark else ""
        near = "\n".join(text.split("\n")[max(mark.line - 1, 0) : mark.line + 1])
        advice = next(advice for pattern, advice in _SYNTAX_ADVICE if re.search(pattern, near, re.MULTILINE))
        raise TextError(mark.line + 1, f"not valid YAML: {error.problem}{began}; {advice}") from None
    except yaml.reader.ReaderError as error:
        line = text.count("\n", 0, error.position) + 1
        raise TextError(line, f"remove the control character U+{error.character:04X}") from None
    except ValueError, OverflowError:  # PyYAML does not check the range of an escape or a version number
        raise TextError(1, "not valid YAML: an escape or directive in this file is out of range") from None
    if len(documents) > 1:
        raise _BadLine(documents[1], "a second YAML document starts here; remove the `---` before it")
    return documents[0] if documents else None


def _flags(root: Any, warn: Warn) -> tuple[dict[str, str], dict[str, int]]:
    flags: dict[str, str] = {}
    lines: dict[str, int] = {}
    empty: dict[str, int] = {}  # the flags that are passed on empty, to get their warning
    for name, key, node in _settings(root, warn):
        flag = ALL_FLAGS[name]
        if not (value := _value(name, key.value, node)):
            if _allows_nothing_in_etcd(name, node):
                empty[name] = key.start_mark.line + 1
            continue  # as in etcd's sample file, a key without a value is not set
        has_effect = flag.row is None or flag.row.treatment is not NOTICE
        if flags.setdefault(flag.name, value) != value and has_effect:
            raise _BadLine(
                key, f"{key.value} already has another value at line {lines[flag.name]}; remove one"
            )
        lines[flag.name] = key.start_mark.line + 1
    if line := empty.pop("host-whitelist", 0):  # as an empty flag, it would allow more than its default
        warn(f"line {line}: --host-whitelist names no host, so this line is ignored")
    return dict.fromkeys(empty, "") | flags, empty | lines


def _allows_nothing_in_etcd(name: str, node: Any) -> bool:
    """Return whether an empty value is a list of one empty name, or an empty string as the kind of token."""
    if isinstance(node, yaml.SequenceNode):
        return name in ALLOW_LISTS and bool(node.value)
    return name == "auth-token" and not _is_null(node)


def _settings(root: Any, warn: Warn) -> Iterator[tuple[str, Any, Any]]:
    """Yield each setting's flag name, key node and value node."""
    seen = set()
    for name, key, node in _entries(root, "the file"):
        if name in SECTIONS:
            if name in seen:
                raise _BadLine(key, f"{name} appears twice; merge the two")
            seen.add(name)
            yield from _section(name, node, warn)
        elif name == "discovery-config" and isinstance(node, yaml.MappingNode):
            yield from (
                (_TOP_LEVEL[name], k, v) for inner, k, v in _entries(node, name) if inner == "endpoints"
            )
        elif name in _TOP_LEVEL:
            yield _TOP_LEVEL[name], key, node
        else:
            _unknown_key(name, key, node, warn)


def _section(name: str, node: Any, warn: Warn) -> Iterator[tuple[str, Any, Any]]:
    """Like ``_settings``, for a section. An unknown key is refused if ignoring it may cost security."""
    entries = [(inner, key, value) for inner, key, value in _entries(node, name) if not _is_null(value)]
    has_ca = any(inner == "trusted-ca-file" and value.value for inner, _, value in entries)
    for inner, key, value in entries:
        if inner in SECTIONS[name]:
            yield SECTIONS[name][inner], key, value
        elif inner in _FORMER_KEYS and (has_ca or _scalar(inner, value).lower() in ("", "false")):
            warn(f"line {key.start_mark.line + 1}: ignoring {key.value}, as etcd does")
        else:
            raise _BadLine(key, f"{name} has no key {key.value!a}; it has {', '.join(SECTIONS[name])}")


def _entries(node: Any, where: str) -> Iterator[tuple[str, Any, Any]]:
    """Yield a mapping's entries: the key in lower case (etcd ignores case), its node, and the value's."""
    if node is None or _is_null(node):
        return
    if not isinstance(node, yaml.MappingNode):
        is_environment = isinstance(node, yaml.ScalarNode) and re.search(r"ETCD_\w+=", node.value)
        advice = "; load ETCD_* variables into the environment instead" if is_environment else ""
        raise _BadLine(node, f"{where} must hold lines of the form `key: value`{advice}")
    if len(node.value) > MAX_KEYS:
        raise _BadLine(node, f"{where} has more than {MAX_KEYS} keys, which is more than there are flags")
    for key, value in node.value:
        if not isinstance(key, yaml.ScalarNode) or key.value == "<<":
            raise _BadLine(key, "a key must be the name of a flag; write merged keys out")
        if len(key.value) > MAX_KEY_CHARACTERS:
            raise _BadLine(key, "this key is too long to be the name of a flag")
        _check_typography(key)
        yield key.value.lower(), key, value


def _unknown_key(name: str, key: Any, node: Any, warn: Warn) -> None:
    """Warn about a key that etcd would silently ignore, or refuse it if that could be dangerous."""
    normal = name.replace("_", "-").removeprefix("etcd-").lstrip("-")
    close = get_close_matches(normal, [*_TOP_LEVEL, *SECTIONS], n=1, cutoff=0.8)
    hint = f"; did you mean {close[0]}?" if close else ""
    inner = [one.lower() for one in _scalar_keys(node)] if isinstance(node, yaml.MappingNode) else []
    if any(one in _TOP_LEVEL or _CRITICAL.search(one) for one in inner):
        raise _BadLine(key, f"unknown section {key.value!a}{hint or '; move its keys to the top level'}")
    if not _is_null(node) and _CRITICAL.search(" ".join([normal, *close])):
        raise _BadLine(key, f"unknown key {key.value!a}{hint or '; correct or remove it'}")
    warn(f"line {key.start_mark.line + 1}: ignoring the unknown key {key.value!a}{hint}")


def _scalar_keys(node: Any) -> list[str]:
    return [key.value for key, _ in node.value if isinstance(key, yaml.ScalarNode)]


def _value(name: str, key: str, node: Any) -> str:
    """Return a value as it would be written on the command line."""
    if isinstance(node, yaml.SequenceNode):
        if len(node.value) > MAX_KEYS or sum(len(item.value) for item in node.value) > MAX_FILE_BYTES:
            raise _BadLine(node, f"the list of {key} is too long")
        return ",".join(_scalar(key, item) for item in node.value)
    text = _scalar(key, node)
    if ALL_FLAGS[name].is_switch:
        return _YAML_BOOLEANS.get(text.lower(), text.lower())
    if name != "name" and not node.style and re.fullmatch(r"\d+(\.\d*)?[eE]\+?\d{1,2}|\d+\.0+", text):
        text = str(int(float(text))) if float(text).is_integer() else text  # templates write 8e+09
    if _DURATION_FLAG.search(name) and text.isdecimal():
        if 0 < float(text) < MIN_DURATION_NANOSECONDS:
            raise _BadLine(node, f"{key}: etcd reads {text} as nanoseconds; add a unit, such as {text}s")
        return f"{text}ns"
    if name.endswith(("-dir", "-file", "-outputs")):
        return os.fsdecode(text.encode())  # the path's UTF-8 bytes, whatever the locale
    return text


def _scalar(key: str, node: Any) -> str:
    if not isinstance(node, yaml.ScalarNode):
        raise _BadLine(node, f"{key} takes a value or a list of values; check the indentation")
    if node.tag.removeprefix(_TAG) not in ("str", "int", "float", "bool", "null", "timestamp", "value"):
        raise _BadLine(node, f"{key}: the YAML tag {node.tag} is not supported; write the value itself")
    _check_typography(node)
    text: str = "" if _is_null(node) else node.value.strip()
    if not re.sub(r"\s", "", text).isprintable():
        raise _BadLine(node, f"{key}: {text!a} has a control character; put a backslash in single quotes")
    return re.sub(r",\s+", ",", text) if "\n" in text or node.end_mark.line > node.start_mark.line else text


def _check_typography(node: Any) -> None:
    """Refuse a word processor's quotes, dashes and spaces, which YAML would make part of the value."""
    if not node.style and (found := _TYPOGRAPHIC.search(node.value)):
        raise _BadLine(
            node,
            f"{node.value!a} has the typographic character U+{ord(found[0]):04X}; "
            f"replace it with a plain quote, hyphen or space, or put the value in plain quotes",
        )


def _is_null(node: Any) -> bool:
    return isinstance(node, yaml.ScalarNode) and node.tag == f"{_TAG}null"
