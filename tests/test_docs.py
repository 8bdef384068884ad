"""Runs every example in README.md and docs/ as it is written.

A page's ``console`` and ``python`` blocks run in order, in a temporary checkout with the real ``cluster.sh``
and a prepared virtual environment.

- The default ports in the text are replaced by free ones, which ``up`` gets through RAFTKV_PORTS.
- Output is compared after normalising numbers, roles and whitespace, and ``...`` matches anything. The output
  of ``learn`` is deterministic, so it is not normalised.
- ``raftkv`` is the checkout's, and ``etcdctl`` talks to its cluster. A command may fail if the page shows an
  ``Error:``. A membership change that is refused for the moment is repeated, as the pages say.
- The variables of an ``export`` reach the later commands.
- An embedded member warns on stderr when the machine stalls. That warning is ignored.
- A Python block gives its expected output in a comment after each ``print``. Without such comments, its
  output is not compared.
- A block with a title, as in ``text title="partition.txt"``, is saved to that file for later examples, and
  is not run. So is a Python block whose first line is a comment with only a file name.
"""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from raftkv.lab.cluster import LocalCluster, free_ports
from raftkv.lab.cluster.launcher import bundled_etcd
from raftkv.lab.cluster.layout import DEFAULT_PORTS, MARKER
from raftkv.lab.cluster.membership import RETRY_SECONDS, TEMPORARY_REFUSALS
from raftkv.platform.processes import wait_until
from tests.checkout import ROOT
from tests.programs import require

pytestmark = pytest.mark.extra

PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
FENCE = re.compile(r'^```(\w*)(?: title="([\w.-]+)")?\n(.*?)^```$', re.M | re.S)
NOT_RUN = {"mermaid", "py"}
"""Languages of blocks that are not run: diagrams, and source excerpts, which tests/docs checks."""


FILE = re.compile(r"# (\w+\.py)\n")
EXACT = "./cluster.sh learn "
STALL_WARNING = re.compile(r"default: the step [\w ]+ blocked the event loop for \d+ ms\n")
"""It comes from another thread, so it may begin in the middle of a line."""


class Step(NamedTuple):
    """One command or program, and its documented output, or None if that is not compared."""

    command: list[str]
    text: str
    shown: str | None


class Block(NamedTuple):
    """A fenced block. ``file`` is the name of the file that it shows, or "" if it is not a file."""

    language: str
    file: str
    content: str


def blocks(page: Path) -> list[Block]:
    found = []
    for language, title, content in FENCE.findall(page.read_text(encoding="utf-8")):
        comment = FILE.match(content) if language == "python" else None
        found.append(Block(language, comment[1] if comment else title, content))
    return found


def steps(page: Path) -> Iterator[Step]:
    for language, file, content in blocks(page):
        if file:
            yield Step(["/bin/sh", "-c", 'printf %s "$0" > "$1"', content, file], file, None)
        elif language == "console":
            yield from console_steps(content)
        elif language == "python":
            yield Step([sys.executable, "-c", content], content, printed(content))


def console_steps(content: str) -> Iterator[Step]:
    for part in re.split(r"^\$ ", content, flags=re.M)[1:]:
        command, shown = re.split(r"(?<!\\)\n", part, maxsplit=1)
        yield Step(["/bin/sh", "-c", command], command, shown)


def printed(program: str) -> str | None:
    """Return a program's expected output from the comments after its prints, or None if it has none."""
    comments = re.findall(r"^ *print\(.*\)(?:  # (.+))?$", program, re.M)
    return "\n".join(comments) if any(comments) else None


def commands_written(page: Path) -> int:
    """Count the commands, programs and files in a page, independently of ``steps``.

    A line with a prompt counts in a block of any language, so that a mislabelled block is noticed.
    """
    count = 0
    for language, file, content in blocks(page):
        prompts = sum(line.startswith("$ ") for line in content.splitlines())
        count += 1 if file or language == "python" else prompts
    return count


def normal(text: str) -> list[str]:
    """Return the non-empty lines with numbers, roles and whitespace normalised."""
    text = re.sub(r"\b(leader|follower)\b", "ROLE", text)
    lines = [re.sub(r"\s+", " ", re.sub(r"\d+", "0", line)).strip() for line in text.splitlines()]
    return [line for line in lines if line]


def fits(shown: str, output: str, *, exactly: bool = False) -> bool:
    """Return whether ``output`` matches the documented text, in which ``...`` matches anything."""
    lines = str.splitlines if exactly else normal
    wanted, got = "\n".join(lines(shown)), "\n".join(lines(STALL_WARNING.sub("", output)))
    pattern = ".*".join(re.escape(part) for part in wanted.split("..."))
    return re.fullmatch(pattern, got, re.S) is not None


class Checkout(NamedTuple):
    """A temporary checkout whose cluster uses free ports, and the variables that the page has exported."""

    directory: Path
    ports: tuple[int, ...]
    exported: dict[str, str]

    def export(self, step: Step) -> None:
        show = step.text.replace("export", r"printf '%s\n'", 1)
        lines = self.run(Step(["/bin/sh", "-c", show], show, None)).stdout.splitlines()
        self.exported.update(line.split("=", 1) for line in lines)

    def localise(self, text: str) -> str:
        for usual, own in zip(DEFAULT_PORTS, self.ports, strict=False):
            text = re.sub(rf"\b{usual}\b", str(own), text)
        return text

    def run(self, step: Step) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [self.localise(word) for word in step.command],
            cwd=self.directory,
            env=self.environment(step),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=120,
            check=False,
        )

    def run_patiently(self, step: Step) -> subprocess.CompletedProcess[str]:
        runs = []

        def is_final() -> bool:
            runs.append(self.run(step))
            return not any(refusal in runs[-1].stdout for refusal in TEMPORARY_REFUSALS)

        wait_until(is_final, RETRY_SECONDS, 0.5)
        return runs[-1]

    def environment(self, step: Step) -> dict[str, str]:
        environ = {
            name: value for name, value in os.environ.items() if not name.startswith(("RAFTKV_", "ETCD"))
        }
        if "etcdctl" in step.text and "--endpoints" not in step.text:  # it refuses to get both
            environ["ETCDCTL_ENDPOINTS"] = f"http://127.0.0.1:{self.ports[0]}"
        environ["PATH"] = os.pathsep.join([str(self.directory / ".venv" / "bin"), environ["PATH"]])
        # etcd3gw imports eventlet, which other tests need, wherever it is installed. That import warns.
        if "etcd3gw" in step.text:
            environ["PYTHONWARNINGS"] = "ignore"
        size = int(found[1]) if (found := re.search(r" up -n (\d)", step.text)) else 3
        if (
            step.text.startswith(("./cluster.sh up", "raftkv up"))
            and not (self.directory / ".raftkv").exists()
        ):
            environ["RAFTKV_PORTS"] = ",".join(map(str, self.ports[: 2 * size]))
        if "clean --yes && ./cluster.sh up" in step.text:
            environ["RAFTKV_PORTS"] = ",".join(map(str, self.ports))
        return environ | self.exported


@pytest.fixture
def checkout(tmp_path: Path) -> Iterator[Checkout]:
    prepare_checkout(tmp_path)
    yield Checkout(tmp_path, tuple(free_ports(6)), {})
    for marker in list(tmp_path.glob(f"*/{MARKER}")):
        LocalCluster.open(marker.parent).down()


def prepare_checkout(directory: Path) -> None:
    """Set up a checkout in which cluster.sh has nothing to install."""
    installed_from = ("pyproject.toml", "requirements.txt", "constraints.txt")
    for name in ("cluster.sh", *installed_from):
        shutil.copy(ROOT / name, directory / name)
    scripts = directory / ".venv" / "bin"
    scripts.mkdir(parents=True)
    (scripts / "python").write_text(f'#!/bin/sh\nexec "{sys.executable}" "$@"\n')
    (scripts / "python").chmod(0o755)
    for tool in ("etcdctl", "etcdutl"):
        (scripts / tool).symlink_to(Path(bundled_etcd()).with_name(tool))
    command = scripts / "raftkv"
    command.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m raftkv "$@"\n')
    command.chmod(0o755)
    project = b"".join((directory / name).read_bytes() for name in installed_from)
    sums = subprocess.run(["cksum"], input=project, capture_output=True, check=True).stdout.decode()
    (directory / ".venv" / ".installed-run").write_text(f"{sums.strip()} {directory}")


@pytest.mark.e2e
@pytest.mark.parametrize(
    "page", [page for page in PAGES if any(steps(page))], ids=lambda page: page.relative_to(ROOT).as_posix()
)
def test_examples_run_as_documented(
    page: Path, checkout: Checkout, record_property: Callable[[str, object], None]
) -> None:
    ran = 0
    for step in steps(page):
        if step.text.startswith("curl "):
            require("curl")
        if step.text.startswith("export "):
            checkout.export(step)
        done = checkout.run_patiently(step)
        assert done.returncode == 0 or "Error: " in (step.shown or ""), f"{step.text}\n{done.stdout}"
        if step.shown is not None:
            shown = checkout.localise(step.shown)
            exactly = step.text.startswith(EXACT)
            assert fits(shown, done.stdout, exactly=exactly), (
                f"$ {step.text}\nshown:\n{shown}\ngot:\n{done.stdout}"
            )
        ran += 1
    written = commands_written(page)
    record_property("commands run", ran)  # tests/conftest.py prints the totals
    record_property("commands skipped", written - ran)
    assert ran == written


def test_every_fenced_block_has_a_known_language() -> None:
    kinds = {block.language for page in PAGES for block in blocks(page) if not block.file}
    assert kinds - {"console", "python"} - NOT_RUN - {"text"} == set()


def test_block_with_a_title_is_saved_for_later_examples(checkout: Checkout) -> None:
    content = '{"value": "100% $HOME \\n"}\n'
    page = checkout.directory / "page.md"
    page.write_text(f'```json title="a-b.jsonl"\n{content}```\n\n```console\n$ cat a-b.jsonl\n```\n')
    assert [checkout.run(step).stdout for step in steps(page)] == ["", content]
    assert commands_written(page) == 2


STALLING_EXAMPLE = """
import ctypes
from raftkv.server import EmbeddedMember

with EmbeddedMember() as member, member.client() as client:
    ctypes.PyDLL(None).usleep(300_000)  # holds the GIL
    print(client.get("k"))
"""


@pytest.mark.e2e
def test_a_stall_does_not_change_the_output_of_an_example(checkout: Checkout) -> None:
    output = checkout.run(Step([sys.executable, "-c", STALLING_EXAMPLE], STALLING_EXAMPLE, None)).stdout
    assert "blocked the event loop" in output
    assert fits("None", output)
    assert not fits("None", f"default: another warning\n{output}")


@pytest.mark.parametrize("flags", ["-w lin-kv --bin raft.py", "--node 'python3 it'\\''s.py'", "--bin=a.py"])
def test_cluster_sh_test_with_a_nodes_flags_says_what_to_type(flags: str, checkout: Checkout) -> None:
    command = ["sh", "-c", f"./cluster.sh test {flags}"]
    done = subprocess.run(command, cwd=checkout.directory, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr.splitlines()[-1]) == (2, f"  ./cluster.sh chaos run {flags}")


def test_every_fence_is_parsed() -> None:
    for page in PAGES:
        fences = re.findall(r"^\s*(?:```|~~~)", page.read_text(encoding="utf-8"), re.M)
        assert len(fences) == 2 * len(blocks(page)), page


def test_output_comparison_detects_mismatches() -> None:
    assert fits("n1 leader  5 ...\n", "n1   follower 17 anything\nmore\n")
    assert not fits("n1 leader 5\n", "n1 leader 5\nmore\n")
    assert not fits("OK, revision 3\n", "KO, revision 3\n")
    assert fits("n1 ... 3\n", "n1 leads term 3\n", exactly=True)
    assert not fits("n1 ... 3\n", "n1 leads term 4\n", exactly=True)


def test_expected_output_is_read_from_comments() -> None:
    assert printed("print(1)\nprint(2)\n") is None
    assert printed("if x:\n    print(1 + 1)  # 2\nprint(f())  # [b'a'] None\n") == "2\n[b'a'] None"
    assert not fits(printed("print('a')  # b") or "", "a\n")


def without_code(page: Path) -> str:
    """Return a page's text without its inline code, in which a link is only an example."""
    return re.sub(r"`[^`\n]+`", "code", page.read_text(encoding="utf-8"))


def test_relative_links_resolve() -> None:
    broken = [
        f"{page.relative_to(ROOT)}: {target}"
        for page in PAGES
        for target in re.findall(r"\]\((?!https?:)([^)# ]+)", without_code(page))
        if not (page.parent / target).exists()
    ]
    assert broken == []
