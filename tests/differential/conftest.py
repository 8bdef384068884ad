"""The etcd and raftkv members that most cases share, and the summary of the run."""

from collections.abc import Iterator

import pytest

from tests.differential.reference import PACKAGED, version
from tests.differential.report import TALLY
from tests.differential.systems import Pair, pair
from tests.e2e.members import RAFTKV


@pytest.fixture(scope="package")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    """One member of etcd and one of raftkv, which get the same requests."""
    with pair(tmp_path_factory.mktemp("differential") / "shared") as both:
        yield both


@pytest.fixture(scope="package")
def packaged(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    """Like ``shared``, with the packaged etcd whatever the reference is."""
    with pair(tmp_path_factory.mktemp("differential") / "packaged", (PACKAGED, RAFTKV)) as both:
        yield both


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    if TALLY.cases:
        terminalreporter.write_line(
            f"compared with etcd {version()}: {TALLY.same} of {TALLY.cases} cases match, "
            f"{TALLY.known} of them with a documented difference"
        )
