"""The etcd and raftkv members that most cases share, and the summary of the run."""

from collections.abc import Iterator

import pytest

from tests.differential.report import TALLY
from tests.differential.systems import Pair, pair


@pytest.fixture(scope="session")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    """One member of etcd and one of raftkv, which get the same requests."""
    with pair(tmp_path_factory.mktemp("differential") / "shared") as both:
        yield both


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    if TALLY.cases:
        terminalreporter.write_line(
            f"compared with etcd 3.5.1: {TALLY.same} of {TALLY.cases} cases match, "
            f"{TALLY.known} of them with a documented difference"
        )
