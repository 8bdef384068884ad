"""Runs a campaign's seeds on a Dask cluster, with the user's code and not with the workers' own.

Each seed carries the source of the ``--core``, and of the user's modules that it imports. raftkv itself is
not sent, so a worker must have the same one.
"""

import ast
import importlib.util
import site
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future
from contextlib import contextmanager, suppress
from functools import cache
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import raftkv
from raftkv.errors import ConfigError
from raftkv.lab.cores.loader import COURSE_RECORD, core_named, recorded_twist
from raftkv.lab.sim.search.campaign import Job, WorkerRefused
from raftkv.lab.user_classes import LIBRARIES, import_beside
from raftkv.platform.console import pip_install
from raftkv.text.files import decode

DASK_CONNECT_SECONDS = 10
"""Timeout for connecting to a Dask scheduler."""

POLL_SECONDS = 2.0
"""Interval at which a campaign asks the scheduler whether it still has workers."""

CORE_DIRECTORY = "--core"
"""Where a core that is given as a file is put. No import can name it."""

_one_at_a_time = threading.Lock()
"""Held by the seed whose modules are imported. A worker's threads may serve different campaigns."""


class UserCode(NamedTuple):
    """The user's code: its ``files`` by relative path, and the description of the user's raftkv."""

    files: dict[str, bytes]
    raftkv: str


@contextmanager
def cluster_executor(address: str, warn: Callable[[str], None] = print) -> Iterator[tuple[Executor, int]]:
    """Yield an executor of jobs for the Dask scheduler at ``address``, and the seeds to keep in flight.

    ``warn`` is called, in another thread, whenever the last worker has gone. Raises ConfigError if Dask is
    not installed, the scheduler is unreachable, or a worker has another raftkv.
    """
    try:
        from distributed import Client  # noqa: PLC0415 - it may be missing
    except ImportError as error:
        raise ConfigError(f"--dask needs Dask: {pip_install('raftkv[dask]')}") from error
    try:
        client = Client(address, timeout=DASK_CONNECT_SECONDS, set_as_default=False)
    except (OSError, ValueError) as error:
        raise ConfigError(f"--dask {address}: {error}") from error
    with client:
        threads = sum(client.nthreads().values())
        if not threads:
            raise ConfigError(f"--dask {address}: the scheduler has no workers")
        for worker, found in client.run(own_raftkv, on_error="return").items():
            version = found if isinstance(found, str) else f"no raftkv that can be used ({found})"
            _require_same(f"the worker {worker}", version, own_raftkv())
        threading.Thread(target=_watch_workers, args=(client, warn), daemon=True).start()
        with client.get_executor(pure=False) as executor:
            yield _WithUserCode(executor), 2 * threads  # so that each thread has its next seed waiting


def _watch_workers(client: Any, warn: Callable[[str], None]) -> None:
    """Say why a campaign makes no progress. It does not end, because a cluster may replace its workers."""
    had_workers = True
    with suppress(Exception):  # the client was closed, which Dask reports in many ways
        while client.status == "running":
            has_workers = bool(client.nthreads())
            if had_workers and not has_workers:
                warn("--dask: the last worker has gone; waiting for a new one (Ctrl-C ends the campaign)")
            had_workers = has_workers
            time.sleep(POLL_SECONDS)


class _WithUserCode(Executor):
    """Executor of functions whose first argument is a ``Job``. It reads the files of each core once."""

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        self._code_of = cache(lambda core: UserCode(_files_of(core), own_raftkv()))

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Run ``fn`` on a worker."""
        return self._executor.submit(_run_on_worker, self._code_of(args[0].core), fn, *args, **kwargs)


@cache
def own_raftkv() -> str:
    """Return this process's version of raftkv, with a checksum of its source at the first call."""
    root, checksum = Path(raftkv.__file__).parent, sha256()
    for name in sorted(file.relative_to(root).as_posix() for file in root.rglob("[!.]*.py")):
        checksum.update(name.encode() + (root / name).read_bytes().replace(b"\r\n", b"\n"))
    return f"raftkv {raftkv.__version__} with the source checksum {checksum.hexdigest()[:12]}"


def _require_same(worker: str, has: str, wanted: str) -> None:
    if has != wanted:
        raise WorkerRefused(
            f"--dask: {worker} has {has}, but this is {wanted}; install it there, and restart"
        )


# ---------------------------------------------------------------- the user's side


def _files_of(core: str) -> dict[str, bytes]:
    """Return the source of a core, and of the user's modules that it imports, directly or not, by path.

    ``core`` is ``FILE.py:CLASS`` or ``MODULE:CLASS``, or names no place at all if it is part of raftkv.
    """
    place, _, _ = core.rpartition(":")
    if not place:
        return {}
    if place.endswith(".py"):
        import_beside(Path(place))
        data = Path(place).read_bytes()
        imported = _modules_reached(list(_imports(data, package="")), own_package="")
        files = {f"{CORE_DIRECTORY}/{Path(place).name}": data, **imported}
        if recorded_twist(core):
            files[f"{CORE_DIRECTORY}/{COURSE_RECORD}"] = Path(place).with_name(COURSE_RECORD).read_bytes()
        return files
    return _modules_reached([place], own_package=_top_level(place))


def _modules_reached(waiting: list[str], own_package: str) -> dict[str, bytes]:
    """Follow the imports from the modules in ``waiting``, and return the source of the user's, by path.

    ``own_package`` counts as the user's even if it is installed like a library.
    """
    files: dict[str, bytes] = {}
    seen = set()
    while waiting:
        name = waiting.pop()
        top = _top_level(name)
        if name in seen or top == raftkv.__name__:
            continue
        if top != own_package and not _is_users(top):
            continue
        seen.add(name)
        with suppress(ImportError, ValueError):  # it may be a name inside a module, or be optional
            spec = importlib.util.find_spec(name)
            if spec is None or (spec.origin and not spec.origin.endswith(".py")):
                continue
            data = Path(spec.origin).read_bytes() if spec.origin else b""  # a namespace package has no file
            is_package = spec.submodule_search_locations is not None
            files[name.replace(".", "/") + ("/__init__.py" if is_package else ".py")] = data
            parent, _, _ = name.rpartition(".")
            # Follow its parent package too. A top-level module adds itself, which is skipped as seen.
            waiting += [parent or name, *_imports(data, spec.parent or "")]
    return files


def _top_level(module: str) -> str:
    return module.partition(".")[0]


def _imports(data: bytes, package: str) -> Iterator[str]:
    """Yield every name that may be a module which a file imports, also inside its functions."""
    with suppress(SyntaxError):  # the worker reports it, if the file is ever imported
        for node in ast.walk(ast.parse(decode(data))):
            if isinstance(node, ast.Import):
                yield from (alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom):
                if node.level and not package:  # a relative import outside a package names nothing
                    continue
                module = importlib.util.resolve_name("." * node.level + (node.module or ""), package)
                yield from (module, *(f"{module}.{alias.name}" for alias in node.names))


def _is_users(top: str) -> bool:
    """Return whether a top-level module is neither Python's, nor raftkv, nor an installed library."""
    try:
        spec = importlib.util.find_spec(top)
    except ValueError:  # ``__main__``
        return False
    if spec is None:
        return False
    if spec.has_location and spec.origin:
        places = [spec.origin]
    else:  # a namespace package has directories, and a built-in module has nothing
        places = list(spec.submodule_search_locations or ())
    libraries = (*LIBRARIES, *site.getsitepackages(), site.getusersitepackages())
    return any(not place.startswith(libraries) for place in places)


# ---------------------------------------------------------------- the worker's side


def _run_on_worker(code: UserCode, run: Callable[..., Any], job: Job, *arguments: Any) -> Any:
    """Write the user's files to a temporary directory, and call ``run`` with imports served from there."""
    _require_same("a worker that has joined", own_raftkv(), code.raftkv)
    with _one_at_a_time, TemporaryDirectory() as directory:
        for name, data in code.files.items():
            Path(directory, name).parent.mkdir(parents=True, exist_ok=True)
            Path(directory, name).write_bytes(data)
            if name.startswith(CORE_DIRECTORY) and name.endswith(".py"):  # point --core at this copy
                _, _, class_name = job.core.rpartition(":")
                job = job._replace(core=f"{Path(directory, name)}:{class_name}")
        top_level_modules = {name.partition("/")[0].removesuffix(".py") for name in code.files}
        with _importing_from(directory, top_level_modules):
            return run(job, *arguments)


@contextmanager
def _importing_from(directory: str, sent: set[str]) -> Iterator[None]:
    """Import the top-level modules ``sent`` from a directory during the block, and then forget them.

    The worker's own modules of those names are hidden meanwhile. Raises WorkerRefused if the block imported
    user code that was not sent (``strays``), as ``import_module`` with a computed name can.
    """
    hidden = {name: sys.modules.pop(name) for name in list(sys.modules) if _top_level(name) in sent}
    before, own_path = set(sys.modules), list(sys.path)
    sys.path.insert(0, directory)
    try:
        yield
    finally:
        imported = set(sys.modules) - before
        from_sent = {name for name in imported if _top_level(name) in sent}
        strays = sorted(name for name in imported - from_sent if _is_users(_top_level(name)))
        for name in (*from_sent, *strays):
            del sys.modules[name]
        sys.modules.update(hidden)
        for entry in set(sys.path).difference(own_path):  # loading a core adds its directory too
            sys.path_importer_cache.pop(entry, None)
        sys.path[:] = own_path
        core_named.cache_clear()
    if strays:
        raise WorkerRefused(
            f"--dask: a worker imported its own {strays[0]}; name it in an import statement to send it"
        )
