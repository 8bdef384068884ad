"""Rules of the whole run: how long its campaigns are, and that no test is skipped unnoticed."""

import os
import re
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from tests import guardian

if "CI" not in os.environ:  # there Hypothesis does the same by itself
    settings.register_profile("busy", deadline=None, suppress_health_check=[HealthCheck.too_slow])
    settings.load_profile("busy")  # how long an example takes says something of the machine only

# Test id -> why it may be skipped. Anything else that skips fails the run when CI=true, so that a test
# can't vanish unnoticed.
ALLOWED_SKIPS: dict[str, str] = dict.fromkeys(
    (
        "tests/e2e/test_upgrade.py::test_a_rolling_upgrade_under_load_loses_no_acknowledged_write",
        "tests/e2e/test_upgrade.py::test_a_downgrade_works_or_is_refused_without_loss",
    ),
    "they start the released commit from the repository's history, which a shallow checkout lacks",
)

PROCESSES = dict.fromkeys(
    ("lab/chaos", "e2e", "lab/faults", "lab/cluster", "testing", "openapi", "page"), "processes"
) | {"client": "client"}
"""What starts clusters of real processes, and the group in which it does so: one after the other, on one
worker, for they need the machine."""

LAST = ("differential", "test_docs.py", "release", "cli")
"""What starts some too, and does not mind others beside it. It comes last, in small pieces, for whichever
worker is free: so both have something to do until the end."""

GROUP = re.compile(f"@({'|'.join({*PROCESSES.values()})}|module [\\w.]+)$")
"""What pytest-xdist puts behind the names of tests that belong on one worker."""

_skipped: set[str] = set()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--long", action="store_true", help="twenty times and more random schedules and seeds")


def pytest_configure() -> None:
    """Let Ctrl-C end what tests start: a run in the background of a script ignores it, and hands that on."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Tell pytest-xdist (``--dist loadgroup``) what belongs on one worker, and in which order it comes."""
    for item in items:
        if group := group_of(item):
            item.add_marker(pytest.mark.xdist_group(group))
    items.sort(key=place_in_the_queue)


def folder_of(item: pytest.Item) -> str:
    """Return the folder below this one that a test is in, or its file."""
    parts = item.path.relative_to(Path(__file__).parent).parts
    return "/".join(parts[:2]) if parts[0] == "lab" else parts[0]


def group_of(item: pytest.Item) -> str | None:
    """Return with which others a test runs; None: with none."""
    folder = folder_of(item)
    if folder in LAST and folder != item.path.name:
        return f"module {folder}.{item.path.stem}"
    return PROCESSES.get(folder)


def place_in_the_queue(item: pytest.Item) -> int:
    """The longest group comes first, and what fills gaps comes last."""
    folder = folder_of(item)
    return LAST.index(folder) + 2 if folder in LAST else int(PROCESSES.get(folder) != "processes")


@pytest.fixture(scope="session", autouse=True)
def end_with_parent() -> Iterator[None]:
    """End what tests have started when this process is killed, as pytest-xdist's workers are now and then."""
    with guardian.watching():
        yield


@pytest.fixture(scope="session")
def long(request: pytest.FixtureRequest) -> bool:
    """Whether campaigns are long: ``--long``."""
    return bool(request.config.getoption("--long"))


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if report.skipped and not hasattr(report, "wasxfail"):
        _skipped.add(GROUP.sub("", report.nodeid))
    if report.failed and "PYTEST_XDIST_WORKER" not in os.environ:
        # a run that is cut short has said what failed
        sys.stderr.write(f"\n{report.nodeid}: its {report.when} failed\n")


def pytest_collectreport(report: pytest.CollectReport) -> None:
    if report.skipped:
        _skipped.add(report.nodeid)


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    if os.environ.get("CI") == "true" and exitstatus == 0 and unlisted_skips():
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    unlisted = unlisted_skips()
    terminalreporter.write_line(f"skipped: {len(_skipped)}, of these not listed: {len(unlisted)}")
    for test in unlisted:
        terminalreporter.write_line(f"  not listed in tests/conftest.py: {test}")
    ran, left_out = (counted(terminalreporter, f"commands {what}") for what in ("run", "skipped"))
    if ran:
        terminalreporter.write_line(f"commands in the documentation: {ran} run, {left_out} skipped")


def counted(reporter: pytest.TerminalReporter, name: str) -> int:
    """Return the sum of what tests recorded under a name."""
    reports = (report for outcome in ("passed", "failed") for report in reporter.stats.get(outcome, ()))
    return sum(value for report in reports for key, value in report.user_properties if key == name)


def unlisted_skips() -> list[str]:
    """Return the tests that were skipped without being allowed to."""
    return sorted(_skipped - set(ALLOWED_SKIPS))
