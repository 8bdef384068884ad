"""Records what the manual of whichever raftkv is importable shows, and compares the code with a record.

A record has three parts, ``python``, ``commands`` and ``network``. Each maps the name of one thing to facts
about it. Python objects are named by their documented import path, so the code behind it can move.
"""

import argparse
import dis
import inspect
import json
import re
import typing
from contextlib import suppress
from enum import Enum
from functools import cache
from importlib import import_module
from itertools import pairwise
from pathlib import Path
from random import Random

import grpc
from prometheus_client.parser import text_string_to_metric_families

import raftkv
from tests.release.files import cluster
from tests.release.harness import TIMEOUT_SECONDS, Api, b64, free_urls, key_paths, run

# ---------------------------------------------------------------- Python

EXERCISES = "raftkv.classroom.exercises"

PACKAGE = Path(raftkv.__file__).parent
MANUAL = PACKAGE.parent / "docs"

EXPORTING_MODULES = (
    "lab.checkers",
    *(f"classroom.exercises.{name}" for name in ("ex07_crash", "ex08_reads", "ex09_snapshot", "ex10_watch")),
    *(f"classroom.exercises.{name}" for name in ("ex13_tester", "ex14_cluster")),
)
"""Modules whose whole ``__all__`` is public."""

WHOLE_CLASSES = ("raftkv.client:", "raftkv.raft.core:Raft", "raftkv.testing:")
"""The classes whose methods are all public. Other members are public if the manual or a task names them."""

OTHER_NAMES = {
    "raftkv.lab.chaos.custom": "Failed Node",
    "raftkv.lab.checkers": "REFUSED UNKNOWN",
    "raftkv.raft.figure2": "Figure2",
    "raftkv.raft.log": "RaftLog",
    "raftkv.testing.plugin": "raftkv_cluster raftkv_session_cluster raftkv_shared_cluster raftkv_url",
    f"{EXERCISES}.ex01_clocks": "RaftWithoutClock",
    f"{EXERCISES}.ex02_vote": "RaftWithoutVote",
    f"{EXERCISES}.ex03_win": "RaftWithoutCount",
    f"{EXERCISES}.ex04_log": "RaftWithoutMerge",
    f"{EXERCISES}.ex05_catch_up": "RaftWithoutAnswers",
    f"{EXERCISES}.ex06_commit": "RaftWithoutCommit",
    f"{EXERCISES}.ex11_members": "RaftWithoutMembers",
    f"{EXERCISES}.ex12_quiet": "RaftWithoutQuiet",
    f"{EXERCISES}.ex14_cluster.engine": "Server",
}

CONSTANTS = ("NO_NODE", "FORMAT", "DEFAULT_FOLDER")
"""Names whose values are public too."""


@cache
def attribute_types():
    """Return the classes that have no public import path and are reached through an instance attribute."""
    from raftkv.client import Client
    from raftkv.raft import Configuration, HardState, Snapshot
    from raftkv.raft.core import Raft

    voter_and_learner = Snapshot(1, 1, Configuration((1,), (2,)))
    core = Raft(1, [], HardState(1, 0, 1), rng=Random(0), snapshot=voter_and_learner)
    for _ in range(100):
        core.tick()
        if write := core.ready().write:
            core.persisted(write.number)
    types = {f"Raft().{name}": type(getattr(core, name)) for name in ("log", "configurations", "reads")}
    types["Raft().progress[id]"] = type(core.progress[2])
    types["Client().cluster"] = type(Client(["http://127.0.0.1:9370"]).cluster)
    return types


def returned_classes(function):
    """Return raftkv's classes in the return annotation: ``Holding[Held]`` gives both."""
    function = function.fget if isinstance(function, property) else function
    pending, found = [inspect.get_annotations(function).get("return")], []
    while pending:
        annotation = pending.pop(0)
        if isinstance(annotation, str):
            annotation = function.__globals__.get(annotation)
        origin = typing.get_origin(annotation) or annotation
        if inspect.isclass(origin) and origin.__module__.startswith("raftkv"):
            found.append(origin)
        pending += typing.get_args(annotation)
    return found


def resolve(path):
    """Find ``module:Name``; ``Name.method->0`` is the first class in that method's return annotation."""
    module, name = path.split(":")
    first, *steps = re.split(r"(?<=->\d)\.|\.(?=\w+->)", name)
    found = attribute_types()[first] if "()" in first else getattr(import_module(module), first)
    for step in steps:
        method, index = step.split("->")
        found = returned_classes(getattr(found, method))[int(index)]
    return found


@cache
def attribute_uses(cls, *operations):
    """Return the attribute names that the methods of a class and its bases load from, or store in, self."""
    members = (member for base in cls.__mro__ for member in vars(base).values())
    functions = (member.fget if isinstance(member, property) else member for member in members)
    pending, names = [function.__code__ for function in functions if inspect.isfunction(function)], set()
    while pending:
        code = pending.pop()
        pending += filter(inspect.iscode, code.co_consts)
        instructions = [one for one in dis.get_instructions(code) if one.opname != "EXTENDED_ARG"]
        for before, instruction in pairwise(instructions):
            # Since Python 3.13, one instruction can load two variables.
            if instruction.opname in operations and re.search(r"\bself\b$", before.argrepr):
                names.add(instruction.argval)
    return names


def describe_default(value):
    """Return a default as text that has no address, module name or hash order in it."""
    if isinstance(value, Enum):
        return value.name
    if isinstance(value, tuple | list):
        return f"({', '.join(map(describe_default, value))})" if not hasattr(value, "_fields") else "..."
    return repr(value) if isinstance(value, str | bytes | int | float | None) else "..."


def describe_callable(function):
    """Return a list of parameters. Keyword-only ones start with a dot, and defaults follow ``=``."""
    prefixes = {"KEYWORD_ONLY": ".", "VAR_POSITIONAL": "*", "VAR_KEYWORD": "**"}
    parameters = []
    for one in inspect.signature(function).parameters.values():
        if typing.get_origin(one.annotation) is typing.Unpack:
            parameters += [f".{key}=..." for key in typing.get_args(one.annotation)[0].__annotations__]
        else:
            default = "" if one.default is one.empty else f"={describe_default(one.default)}"
            prefix = prefixes.get(one.kind.name, "")
            parameters.append(prefix if "*" in prefix else f"{prefix}{one.name}{default}")
    return {"parameters": parameters, **({"async": True} if inspect.iscoroutinefunction(function) else {})}


def describe_member(cls, name):
    member = getattr(cls, name, None)
    if isinstance(member, Enum):
        return {"value": member.value}
    if inspect.isfunction(member) or inspect.ismethod(member):
        is_base = name != "__init__" and re.fullmatch(r"Raft|\w+Without\w+", cls.__name__)
        is_hook = is_base and name in attribute_uses(cls, "LOAD_ATTR", "LOAD_METHOD")
        return describe_callable(member) | ({"hook": True} if is_hook else {})
    return {}


def member_names(cls):
    own = [base for base in cls.__mro__ if base.__module__.startswith("raftkv")]
    names = {name for base in own for name in (*vars(base), *inspect.get_annotations(base))}
    protocols = r"__(a?enter|a?exit|a?iter|a?next|await|call|len|getitem|contains|bool)__"
    names |= attribute_uses(cls, "STORE_ATTR") if not issubclass(cls, Enum) else set()
    return {name for name in names if not name.startswith("_") or re.fullmatch(protocols, name)}


def describe_object(path):
    """Return the facts about one public name; for a class, with its constructor and all its members."""
    found = resolve(path)
    if inspect.isfunction(found):
        return describe_callable(found)
    if not inspect.isclass(found):
        return {"value": found} if path.endswith(CONSTANTS) else {}
    facts = {"members": {name: describe_member(found, name) for name in sorted(member_names(found))}}
    if not issubclass(found, Enum) and not re.search(r"->|\(\)", path):
        with suppress(ValueError):  # an exception that has the built-in constructor
            facts |= describe_callable(found)
    return facts


def documented_paths():
    page = (MANUAL / "reference" / "python.md").read_text(encoding="utf-8")
    for module, section in re.findall(r"^## `(\S+)`(.*?)(?=^## |\Z)", page, re.M | re.S):
        for cell in re.findall(r"^\| (`.*?) \|", section, re.M):
            yield from (f"{module}:{name}" for name in re.findall(r"`(\w+)`", cell))


@cache
def manual_text():
    """Return the pages of the manual, and what the exercises show to a student."""
    exercises = (PACKAGE / "classroom" / "exercises").glob("*/*")
    files = [
        *MANUAL.rglob("*.md"),
        *(one for one in exercises if one.name in ("stub.py", "solution.py", "text.md")),
    ]
    return "\n".join(file.read_text(encoding="utf-8") for file in sorted(files) if "guide" not in file.parts)


def public_paths():
    yield from documented_paths()
    for module, names in re.findall(
        r"^from (raftkv\S*) import (\([^)]*|[\w, ]*)", re.sub(r" # .*", "", manual_text()), re.M
    ):
        yield from (f"{module}:{name}" for name in re.findall(r"\w+", names))
    for module in EXPORTING_MODULES:
        yield from (f"raftkv.{module}:{name}" for name in import_module(f"raftkv.{module}").__all__)
    for module, names in OTHER_NAMES.items():
        yield from (f"{module}:{name}" for name in names.split())
    yield from (
        f"raftkv.{'client' if 'Client' in name else 'raft.core'}:{name}" for name in attribute_types()
    )


def record_python():
    paths = list(dict.fromkeys(public_paths()))
    classes = {resolve(path): path for path in reversed(paths) if inspect.isclass(resolve(path))}
    for path in paths:  # grows by the classes of the objects that the client returns
        if path.startswith("raftkv.client:") and inspect.isclass(cls := resolve(path)):
            methods = inspect.getmembers(
                cls, lambda one: inspect.isfunction(one) or isinstance(one, property)
            )
            for name, method in (pair for pair in methods if not pair[0].startswith("_")):
                for index, returned in enumerate(returned_classes(method)):
                    if returned not in classes:
                        classes[returned] = f"{path}.{name}->{index}"
                        paths.append(classes[returned])
    shown = set(re.findall(r"(?:[.`]|def )(\w+)", manual_text()))
    described = {path: describe_object(path) for path in paths}
    entries = {}
    for path, facts in described.items():
        entries[path] = {key: value for key, value in facts.items() if key != "members"}
        if "members" not in facts:
            continue
        bases = [classes[base] for base in resolve(path).__mro__[1:] if base in classes]
        entries[path] |= {"bases": bases} if bases else {}
        inherited = [member for base in bases for member in described[base]["members"].items()]
        for name, member in facts["members"].items():
            # An alias has another ``__name__``.
            is_method = getattr(getattr(resolve(path), name, None), "__name__", "") == name
            is_public = name in shown or (is_method and path.startswith(WHOLE_CLASSES) and "()" not in path)
            if is_public and (name, member) not in inherited:
                entries[f"{path} {name}"] = member
    return entries


def parameter_breaks(released, current):
    """Yield the ways in which a call that the released parameters accepted fails or changes now."""
    old, new = ({one.partition("=")[0].lstrip("."): one for one in side} for side in (released, current))
    positional = [[name for name, one in side.items() if one[0] not in ".*"] for side in (old, new)]
    if positional[1][: len(positional[0])] != positional[0]:
        yield f"positional parameters were {positional[0]} and are {positional[1]}"
    for name, one in old.items():
        if name not in new:
            yield f"parameter {name} is gone"
        elif "=" in one and one.partition("=")[2] != new[name].partition("=")[2]:
            yield f"parameter {one} is now {new[name]}"
    for name, one in new.items():
        if name not in old and "=" not in one and one[0] != "*":
            yield f"new parameter {name} has no default"


def fact_breaks(released, current):
    if "parameters" in released:
        yield from parameter_breaks(released["parameters"], current.get("parameters", []))
        if released.get("async") != current.get("async"):
            yield "changed between def and async def"
    if released.get("hook") and not current.get("hook"):
        yield "an override is no longer called"
    elif released.get("hook") and len(released["parameters"]) != len(current["parameters"]):
        yield "an override with the released parameters cannot take the new ones"
    if released.get("value") != current.get("value") and "value" in released:
        yield f"was {released['value']!r} and is {current.get('value')!r}"


def python_breaks(released):
    describe = cache(describe_object)
    for key, facts in released.items():
        path, _, member = key.partition(" ")
        try:
            current = describe(path)["members"][member] if member else describe(path)
            lost = [base for base in facts.get("bases", ()) if not issubclass(resolve(path), resolve(base))]
        except (ImportError, AttributeError, LookupError) as error:
            yield f"{key}: is gone ({error!r})"
            continue
        yield from (f"{key}: is no longer a subclass of {base}" for base in lost)
        yield from (f"{key}: {problem}" for problem in fact_breaks(facts, current))


# ---------------------------------------------------------------- command line


def describe_argument(action):
    facts = {
        "nargs": action.nargs,
        "required": action.required or None,
        "choices": action.choices and list(action.choices),
        "default": None if action.default is argparse.SUPPRESS else action.default,
    }
    return json.loads(json.dumps({key: value for key, value in facts.items() if value is not None}))


def typed_names():
    """Return the names that users type as values of arguments, or set in the environment."""
    from raftkv.classroom.exercise import lessons
    from raftkv.cli.admin.flags import CHAOS_TOKEN, FLAGS, OTHER_VARIABLES
    from raftkv.cli.exits import Exit
    from raftkv.lab.chaos.nemesis.catalogue import GROUPS
    from raftkv.lab.checkers import MODELS
    from raftkv.lab.invariants.rules import RULES
    from raftkv.lab.mutants.catalogue import BY_ID
    from raftkv.lab.sim.search.generate import PROFILES
    from raftkv.lab.workloads import NAMES

    return {
        "exercise": [lesson.name for lesson in lessons().values()],
        "exit code": [f"{code.value} {code.name}" for code in Exit],
        "fault group": GROUPS,
        "invariant": [rule.name for rule in RULES],
        "model": MODELS,
        "mutant": BY_ID,
        "profile": PROFILES,
        "twist": lessons()[14].exercise.twists,
        "variable": [CHAOS_TOKEN, *OTHER_VARIABLES, *(flag.variable for flag in FLAGS)],
        "workload": NAMES,
    }


def describe_commands():
    """Return subcommands, arguments and names. The defaults of ``serve`` are those of ``Config``."""
    from raftkv.cli.parser import build_parser, walk

    entries = {f"{kind} {name}": {} for kind, names in typed_names().items() for name in names}
    for command in walk(build_parser()):
        prefix = " ".join(("raftkv", *command.path))
        entries[prefix] = {}
        for action in command.options:
            entries |= {f"{prefix} {flag}": describe_argument(action) for flag in action.option_strings}
        for position, action in enumerate(command.positionals, 1):
            entries[f"{prefix} #{position}"] = describe_argument(action)
    return entries


def _same_defaults(default):
    """None means that a flag was not given, as an empty collection or a switch that is off did."""
    return (default, None) if default == {} or default is False else (default,)


def argument_breaks(old, new):
    wider = {None: ("?", "+", "*"), "?": ("*",), "+": ("*",)}.get(old.get("nargs"), ())
    if new.get("nargs") not in (old.get("nargs"), *wider):
        yield "takes another number of values"
    if new.get("required") and not old.get("required"):
        yield "is now required"
    if "choices" in new and not ("choices" in old and set(old["choices"]) <= set(new["choices"])):
        yield f"accepts only {new['choices']}"
    if not old.get("required") and new.get("default") not in _same_defaults(old.get("default")):
        yield f"default was {old.get('default')!r} and is {new.get('default')!r}"


def command_breaks(released, current):
    for key, facts in released.items():
        if key not in current:
            yield f"{key}: is gone"
        else:
            yield from (f"{key}: {problem}" for problem in argument_breaks(facts, current[key]))
    for key, facts in current.items():
        if key not in released and facts.get("required") and key.rpartition(" ")[0] in released:
            yield f"{key}: is new and required"


# ---------------------------------------------------------------- network

PEER_ROUTES = (
    *("GET /members", "GET /version", "GET /raftkv/peer/ping/v1", "GET /raftkv/peer/snapshot/v1/1"),
    *("POST /raftkv/peer/stream/v1", "POST /raftkv/peer/ask/v1"),
)
CHAOS_ROUTES = ("GET /raftkv/v1/chaos", "POST /raftkv/v1/chaos", "POST /raftkv/v1/chaos/snapshot")
JSON_ROUTES = (
    *("/version", "/health", "/debug/vars"),
    *(f"/raftkv/v1/{name}" for name in ("counters", "status", "log", "snapshots")),
)
JSON_COMMANDS = (
    *("put key value", "get key", "history key", "del key", "lease grant 600", "lease list", "member list"),
    *("endpoint health", "endpoint status", "endpoint hashkv", "auth status", "snapshot save backup.snap"),
)


def released_requests(api):
    """Return the requests that probe every route. Only the released code is asked for this list."""
    from raftkv.schema.methods import METHODS

    paths = api.get("/openapi.json")["paths"]
    client = [f"{method.upper()} {path}" for path in paths for method in paths[path] if "{" not in path]
    client += [route.replace("/v3/", "/v3beta/") for route in client if "/v3/" in route]
    checks = ["/livez/serializable_read"]
    checks += [f"/readyz/{name}" for name in ("serializable_read", "linearizable_read", "data_corruption")]
    client += [*CHAOS_ROUTES, *(f"GET {path}" for path in ("/", "/openapi.json", *checks))]
    return [
        *(f"client {route}" for route in client),
        *(f"peer {route}" for route in PEER_ROUTES),
        *(f"monitoring GET {path}" for path in ("/metrics", "/health", "/livez", "/readyz", *checks)),
        *(f"grpc {method.grpc_path}" for method in METHODS),
    ]


def is_served(request, listeners, channel):
    """Whether a route exists. The body is malformed, so that no handler changes anything."""
    listener, *target = request.split()
    if listener == "grpc":
        try:
            list(channel.stream_stream(*target)(iter([b"\xff"]), timeout=TIMEOUT_SECONDS))
        except grpc.RpcError as error:
            assert error.code() not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED), error
            return error.code() != grpc.StatusCode.UNIMPLEMENTED
        return True
    with listeners[listener].open(*target, b"?" if target[0] == "POST" else None) as response:
        return response.status not in (404, 405)


def metric_names(api):
    with api.open("GET", "/metrics") as response:
        text = response.read().decode()
    yield from (f"metric {name} {kind}" for name, kind in re.findall(r"^# TYPE (\S+) (\S+)", text, re.M))
    for family in text_string_to_metric_families(text):
        for sample in family.samples:
            yield from (f"label {family.name} {label}" for label in sample.labels)
            if "limit" in sample.labels:
                yield f"limit {sample.labels['limit']}"


def schema_fields(api):
    for name, schema in api.get("/openapi.json")["components"]["schemas"].items():
        yield from (f"field {name}.{field}" for field in schema.get("properties", ()))


def describe_network(directory, requests=None):
    """Return the routes among ``requests`` that a cluster serves, its metrics, and its JSON keys."""
    (directory / "token").touch(0o600)
    (directory / "token").write_text("a-token-for-this-test-only", encoding="ascii")
    monitoring = dict(zip(("n1", "n2"), free_urls(2), strict=True))
    flags = ("--chaos", "--chaos-token-file", "token", "--metrics", "extensive", "--listen-metrics-urls")
    with cluster(directory, {name: (*flags, url) for name, url in monitoring.items()}) as members:
        api = members[0]
        api.post("kv/put", key=b64("key"), value=b64("value"))
        api.post("maintenance/defragment")
        listeners = {
            "client": api,
            "peer": Api(api.post("cluster/member/list")["members"][0]["peerURLs"][0]),
            "monitoring": Api(monitoring["n1"]),
        }
        names = [*schema_fields(api)]
        for command in JSON_COMMANDS:
            output = run(directory, *command.split(), "--json", "--endpoints", api.url)
            names += key_paths(json.loads(output), f"output {command} ")
        with grpc.insecure_channel(api.url.removeprefix("http://")) as channel:
            names += [one for one in requests or released_requests(api) if is_served(one, listeners, channel)]
        for member in members:
            names += metric_names(member)
            for path in JSON_ROUTES:
                names += key_paths(member.get(path), f"json {path} ")
    return {name: {} for name in names}


def network_breaks(released, directory):
    requests = [key for key in released if key.startswith(("client ", "peer ", "monitoring ", "grpc "))]
    return [f"{key}: is gone" for key in sorted(released.keys() - describe_network(directory, requests))]


def record(directory):
    return {
        "python": record_python(),
        "commands": describe_commands(),
        "network": describe_network(directory),
    }
