"""``raftkv sim``: output, exit codes, and the commands that it suggests."""

import json
import re
import shlex
import signal
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from raftkv.cli import args
from raftkv.cli.lab import sim
from raftkv.cli.lab.sim_summary import print_summary
from raftkv.cli.main import main
from raftkv.errors import ConfigError
from raftkv.lab.replay.file import RecordFile
from raftkv.lab.replay.recorder import RecordedCore
from raftkv.lab.sim.run import Result, run_scenario
from raftkv.lab.sim.search.campaign import FAULTS, Job, Totals
from raftkv.raft import HardState, bootstrap_entry, make_core
from raftkv.trace import discard

pytestmark = pytest.mark.slow

BROKEN = "tests.raft.overrides:AnswersAtOnce"
CHECK = "rule sent_term_is_durable"


@pytest.fixture(autouse=True)
def _signals() -> Iterator[None]:
    """Restore the signal handler that the command installs."""
    before = signal.getsignal(signal.SIGTERM)
    yield
    signal.signal(signal.SIGTERM, before)


def lines_of(text: str) -> list[dict[str, object]]:
    return [json.loads(line) for line in text.splitlines()]


# ---------------------------------------------------------------- sim run


def test_a_campaign_that_passes_prints_a_summary(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["sim", "run", "--profile", "calm", "--seeds", "3"]) == 0
    output, errors = capsys.readouterr()
    verdict, done, gaps = output.splitlines()
    assert verdict == "1 seed of calm with 3 nodes: 1 passed, 0 failed"
    assert "0 faults took effect" in done and gaps.startswith(
        f"Not tried: {len(FAULTS)} of {len(FAULTS)} kinds"
    )
    plan, *progress = errors.splitlines()
    assert plan == "Testing raftkv in 1 simulated cluster without faults. This takes about 2 s."
    assert all(line.startswith("1 of 1 seed in ") for line in progress), "no bar without a terminal"


def test_verbose_summary_has_plain_names_effects_and_checks_in_force(
    capsys: pytest.CaptureFixture[str],
) -> None:
    totals = Totals()
    marks, in_force = {"drawn coups": 3, "fault coups": 2, "drawn wipe": 1}, {("a", True): 1, ("a", False): 3}
    totals.add(Result(0, marks=marks, messages={"questions": 7}, in_force=in_force))
    print_summary(totals, Job(), verbose=True)
    output = capsys.readouterr().out
    for part in ("leader churn 2 of 3", "RPCs 7", "in force: a 25%", "\n  torn tail cut: a member truncated"):
        assert part in output
    assert "wipe" in output.partition("never took effect")[2]


def test_replay_names_the_faults_that_had_no_effect(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    script = tmp_path / "s.txt"
    script.write_text("# raftkv scenario 1\nat 1 kill n3\nat 1 kill n3\nheal at 1.1 with n1 n2\n")
    assert main(["sim", "replay", str(script)]) == 0
    assert "faults that had no effect: kill (1 of 2)" in capsys.readouterr().out


def test_failing_seed_ends_the_campaign_and_suggested_commands_work(
    capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert main(["sim", "run", "--core", BROKEN, "--profile", "calm", "--seeds", "5..9"]) == 1
    output = capsys.readouterr().out
    assert output.startswith("seed 5 failed: Member n")
    assert output.splitlines()[1].startswith(f"  check: {CHECK}, at ")
    assert "1 seed of calm with 3 nodes: 0 passed, 1 failed" in output
    commands = re.findall(r"^  (\w+) it: raftkv (.*)$", output, re.M)
    assert [name for name, _ in commands] == ["replay", "shrink"]
    monkeypatch.chdir(tmp_path)
    assert main(shlex.split(commands[0][1])) == 1
    assert f"  check: {CHECK}, at " in capsys.readouterr().out
    assert main(shlex.split(commands[1][1])) == 0
    assert f"{CHECK}: " in capsys.readouterr().err
    script = str(tmp_path / "seed-5.txt")
    assert main(["sim", "replay", script, "--core", BROKEN]) == 1
    assert f"  check: {CHECK}, at " in capsys.readouterr().out
    assert main(["sim", "replay", script]) == 7
    output, errors = capsys.readouterr()
    assert "is inconclusive" in output and errors.endswith(f"add: --core {BROKEN}\n")


SCHEDULE = "# raftkv schedule 1\n{}\ncluster 1 chance 0\n"


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    ("comment", "given", "advised"),
    [
        ("# from seed 0 --nodes 3 --core absent.py:Mine", [], "--core absent.py:Mine"),
        ("# from Anna's.txt --core 'my $(x) core.py:Mine' (Bert's)", [], "--core 'my $(x) core.py:Mine'"),
        ("# from seed 0 --core \x1b.py:Mine", [], r"--core '\x1b.py:Mine'"),
        ("# from seed 0 --mutant B1", [], "--mutant B1"),
        ("# from seed 0 --core absent.py:Mine --mutant B1", ["--mutant", "B1"], "--core absent.py:Mine"),
        ("# from seed 0 --core absent.py:Mine", ["--core", "raftkv.raft.core:Raft"], ""),
        ("# from seed 0 --profile calm", [], ""),
        ("# try it with --core absent.py:Mine", [], ""),
    ],
)
def test_replay_gives_the_flag_that_a_script_was_shrunk_with(comment, given, advised, encoding, capsys):
    Path("bug.txt").write_text(SCHEDULE.format(comment), encoding=encoding, newline="\r\n")
    code, verdict = (7, "inconclusive") if "--core" in advised else (0, "pass")
    assert main(["sim", "replay", "bug.txt", "--json", *given]) == code
    output, errors = capsys.readouterr()
    assert json.loads(output)["verdict"] == verdict
    assert errors.rpartition("add: ")[2].strip() == advised


def test_shrink_gives_that_flag_too(capsys):
    Path("bug.txt").write_text(SCHEDULE.format("# from seed 0 --core absent.py:Mine"))
    assert main(["sim", "shrink", "bug.txt"]) != 0
    assert "add: --core absent.py:Mine\n" in capsys.readouterr().err


def test_json_has_one_object_per_seed_and_the_summary_last(capsys: pytest.CaptureFixture[str]) -> None:
    arguments = ["sim", "run", "--core", BROKEN, "--profile", "calm", "--seeds", "0..3", "--keep-going"]
    assert main([*arguments, "--json"]) == 1
    *seeds, summary = lines_of(capsys.readouterr().out)
    assert [(one["seed"], one["verdict"], one["check"]) for one in seeds] == [
        (seed, "fail", CHECK) for seed in range(3)
    ]
    assert all(re.fullmatch("[0-9a-f]{32}", str(one["digest"])) and one["seconds"] for one in seeds)
    assert (summary["seeds"], summary["passed"]) == (3, 0)
    assert summary["failed"] == {str(seed): CHECK for seed in range(3)}
    assert "seed" not in summary


@pytest.mark.slow
def test_two_jobs_print_the_same_failure_as_one(capsys: pytest.CaptureFixture[str]) -> None:
    outputs = []
    for jobs in ("1", "2"):
        assert main(["sim", "run", "--core", BROKEN, "--profile", "calm", "--jobs", jobs]) == 1
        outputs.append(capsys.readouterr().out)
    assert outputs[0] == outputs[1]


def test_time_without_seeds_begins_with_seed_0(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["sim", "run", "--core", BROKEN, "--profile", "calm", "--time", "60s"]) == 1
    assert "seed 0 failed" in capsys.readouterr().out


@pytest.mark.parametrize("as_json", [False, True])
def test_interrupted_campaign_prints_its_summary(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, *, as_json: bool
) -> None:
    def interrupted(*_: object, **__: object) -> Iterator[Result]:
        yield Result(0, operations=7, marks={"fault crash": 3}, coverage={"torn tail cut": 1})
        raise KeyboardInterrupt

    monkeypatch.setattr(sim, "run_seeds", interrupted)
    assert main(["sim", "run", *["--json"] * as_json]) == 130
    output = capsys.readouterr().out
    if as_json:
        summary = lines_of(output)[-1]
        assert (summary["seeds"], summary["operations"], summary["faults"]) == (1, 7, {"crash": 3})
        assert "torn tail cut" not in str(summary["never_hit"])
    else:
        assert output.startswith("1 seed of default: 1 passed, 0 failed\n")
        assert " 3 faults took effect" in output
        assert "Not tried: " in output


# ---------------------------------------------------------------- sim replay


def test_a_seed_is_replayed_with_its_digest(capsys: pytest.CaptureFixture[str]) -> None:
    digest = run_scenario(Job("light", 3).scenario(4)).digest
    assert main(["sim", "replay", "4", "--profile", "light", "--nodes", "3", "--json"]) == 0
    (verdict,) = lines_of(capsys.readouterr().out)
    assert (verdict["seed"], verdict["verdict"], verdict["digest"]) == (4, "pass", digest)
    assert verdict["operations"] and verdict["messages"]


def record(path: Path) -> None:
    """Write the core record of a member that receives no messages."""
    with path.open("xb") as stream:
        log, state = [bootstrap_entry((1, 2, 3), b"")], HardState(1, 0, 1)
        core = RecordedCore(make_core, RecordFile(stream, discard), 1, log, state, rng=Random(1))
        for _ in range(50):
            core.tick()
            core.ready()


def test_run_without_an_intact_majority_prints_a_note(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    damage = [f"at 2 kill n{number}\nat 2.1 damage n{number} wal gone" for number in (1, 2)]
    script = tmp_path / "lost.txt"
    script.write_text("\n".join(("# raftkv scenario 1", "beyond repair", *damage, "heal at 3 with n1 n2 n3")))
    assert main(["sim", "replay", str(script)]) == 0
    assert re.search(r"^  too few disks are intact to serve: n1: .*, n2: ", capsys.readouterr().out, re.M)
    assert main(["sim", "replay", str(script), "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["note"].startswith("too few disks")


def test_a_record_of_a_live_core_is_replayed_bit_for_bit(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    record(tmp_path / "n1.record")
    assert main(["sim", "replay", "--record", str(tmp_path / "n1.record")]) == 0
    assert capsys.readouterr().out.endswith("all 101 calls replayed, bit for bit as recorded\n")


def test_truncated_record_is_reported(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    file = tmp_path / "n1.record"
    record(file)
    whole = file.read_bytes()
    file.write_bytes(whole[: len(whole) - 5])
    assert main(["sim", "replay", "--record", str(file)]) == 0
    output = capsys.readouterr().out
    assert "all 100 calls replayed, bit for bit as recorded\n  ignored a truncated record" in output
    assert main(["sim", "replay", "--record", str(file), "--json"]) == 0
    (verdict,) = lines_of(capsys.readouterr().out)
    assert f"record of {verdict['incomplete_bytes']} bytes" in output


def test_html_is_rejected_for_a_record(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    record(tmp_path / "n1.record")
    page = tmp_path / "page.html"
    assert main(["sim", "replay", "--record", str(tmp_path / "n1.record"), "--html", str(page)]) == 2
    assert "--html needs a seed or a script" in capsys.readouterr().err and not page.exists()


def test_the_first_call_that_differs_is_named(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    record(tmp_path / "n1.record")
    other = ["--record", str(tmp_path / "n1.record"), "--core", "tests.raft.overrides:StartsAsPreCandidate"]
    assert main(["sim", "replay", *other]) == 1
    assert re.search(r"calls replayed as recorded; then record \d+, \w+ of member 1", capsys.readouterr().out)
    assert main(["sim", "replay", *other, "--json"]) == 1
    (verdict,) = lines_of(capsys.readouterr().out)
    assert verdict["verdict"] == "fail" and "recorded" in str(verdict["difference"])


# ---------------------------------------------------------------- sim shrink


def test_shrunk_scenario_is_printed_without_an_output_file(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["sim", "shrink", "1", "--profile", "calm", "--core", BROKEN]) == 0
    output, errors = capsys.readouterr()
    assert output.startswith(f"# raftkv scenario 1\n# {CHECK}: ")
    assert f"# from seed 1 --profile calm --core {BROKEN}\n" in output
    assert errors.startswith("Member n") and "first wrong step" in errors
    assert errors.splitlines()[-1].startswith(f"{CHECK}: {len(output.splitlines())} lines after ")


def test_reaching_the_shrink_limit_is_reported(capsys: pytest.CaptureFixture[str]) -> None:
    arguments = ["sim", "shrink", "1", "--profile", "calm", "--core", BROKEN, "--runs", "2"]
    assert main(arguments) == 0
    assert "stopped at a limit" in capsys.readouterr().err
    assert main([*arguments, "--json"]) == 0
    (facts,) = lines_of(capsys.readouterr().out)
    assert (facts["check"], facts["runs"], facts["complete"]) == (CHECK, 2, False)
    assert str(facts["script"]).startswith("# raftkv scenario 1\n")


# ---------------------------------------------------------------- usage


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["run", "--seeds", "5..2"], "the range is empty"),
        (["run", "--seeds", "a..b"], "use A..B"),
        (["run", "--time", "soon"], "use a duration such as 60s"),
        (["run", "--profile", "odd"], "use one of default"),
        (["run", "--core", "nowhere.py:C"], "there is no file"),
        (["replay"], "give exactly one of a seed, a script and --record FILE"),
        (["replay", "1", "--record", "x"], "give exactly one of a seed, a script and --record FILE"),
        (["replay", "nowhere.txt"], "not a seed or a readable script"),
        (["replay", "--record", "nowhere"], "No such file"),
        (["shrink", "0", "--profile", "light"], "there is nothing to shrink"),
    ],
)
def test_usage_error_gives_the_reason_and_exit_code_2(
    capsys: pytest.CaptureFixture[str], arguments: list[str], reason: str
) -> None:
    assert main(["sim", *arguments]) == 2
    assert reason in capsys.readouterr().err


def test_invalid_scenario_file_is_reported_with_its_line(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    (tmp_path / "a.txt").write_text("# raftkv scenario 1\nnodes 3\nat noon crash n1 all\n", encoding="utf-8")
    assert main(["sim", "replay", str(tmp_path / "a.txt")]) == 2
    assert "a.txt: line 3: 'at noon crash n1 all'" in capsys.readouterr().err


@pytest.mark.parametrize("text", ["0", "-1", "many", " "])
def test_invalid_job_count_is_rejected(capsys: pytest.CaptureFixture[str], text: str) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["sim", "run", "--jobs", text])
    assert ended.value.code == 2
    assert "is not a number above 0" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("text", "seconds"), [("60s", 60), ("5m", 300), ("1h", 3600), ("90", 90), ("1.5s", 1.5)]
)
def test_durations_are_parsed(text: str, seconds: float) -> None:
    assert args.parse_seconds(text) == seconds


@pytest.mark.parametrize("text", ["nan", "inf", "0", "s", "1y", "-1s"])
def test_invalid_duration_is_rejected(text: str) -> None:
    with pytest.raises(ConfigError, match="use a duration such as"):
        args.parse_seconds(text)


# ---------------------------------------------------------------- a script's core


def test_a_script_does_not_pass_without_the_core_that_it_came_from(tmp_path: Path, capsys) -> None:
    script = tmp_path / "bug.txt"
    script.write_text("# raftkv scenario 1\n# from seed 0 --core a.py:A\nseed 2\nheal at 1 with n1 n2 n3\n")
    assert main(["sim", "replay", str(script), "--json"]) == 7
    output, errors = capsys.readouterr()
    assert json.loads(output)["verdict"] == "inconclusive"
    assert errors.strip().endswith("add: --core a.py:A")
