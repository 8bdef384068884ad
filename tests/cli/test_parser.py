"""The parser: help, suggestions for mistyped subcommands, option placement and lazily imported handlers."""

import json
import shlex

import pytest

from raftkv.cli.connection import _given_tls
from raftkv.cli.exits import Exit
from raftkv.cli.main import main
from raftkv.cli.parser import ALIASES, GROUPS, build_parser, walk

COMMANDS = list(walk(build_parser()))
TOP_LEVEL = [name for group in GROUPS for name in group.names]


@pytest.fixture
def cli(capsys, monkeypatch):
    """Run a command line in this process; return its exit code, stdout and stderr."""
    monkeypatch.delenv("RAFTKV_WRITE_OUT", raising=False)

    def run(*words):
        try:
            code = main(words)
        except SystemExit as exited:
            code = exited.code
        return code, *capsys.readouterr()

    return run


# ---------------------------------------------------------------- help


def test_overview_fits_one_screen(cli):
    code, output, _ = cli("--help")
    assert code == Exit.OK
    assert len(output.splitlines()) <= 45
    assert max(map(len, output.splitlines())) <= 100
    assert "7 unknown outcome" in output


def test_overview_lists_every_subcommand_once(cli):
    lines = [line.split() for line in cli("--help")[1].splitlines() if line.startswith("  ")]
    listed = [name for words in lines if words[0] != "$" for name in words]
    assert listed == [name for name in build_parser().subcommands() if name not in ALIASES]


@pytest.mark.parametrize("group", GROUPS, ids=lambda group: group.names[0])
def test_each_group_has_a_valid_example_of_its_own(cli, group):
    words = shlex.split(group.example)
    assert words[0] in group.names
    assert callable(build_parser().parse_args(words).get_handler())
    assert f"  $ raftkv {group.example}\n" in cli("--help")[1]


def test_client_options_are_listed_with_client_subcommands_only(cli):
    assert "--dial-timeout" not in cli("--help")[1] + cli("up", "--help")[1]
    usage, _, details = cli("get", "--help")[1].partition("\n\n")
    assert "[client options]" in usage
    assert "--dial-timeout" not in usage
    assert "--dial-timeout" in details


@pytest.mark.parametrize(
    "path", ["", "put", "serve", "lease", "lease grant", "history check", "sim run", "help"]
)
def test_help_subcommand_prints_the_same_as_the_help_option(cli, path):
    code, output, errors = cli("help", *path.split())
    assert output.startswith(f"usage: raftkv {path}")
    assert (code, output, errors) == cli(*path.split(), "--help")


def test_every_subcommand_and_argument_has_a_help_text():
    for command in COMMANDS:
        assert command.parser.format_help().startswith(" ".join(("usage: raftkv", *command.path)))
        assert command.parser.description, command.path
        assert all(argument.help for argument in command.parser.arguments()), command.path


# ---------------------------------------------------------------- mistyped subcommands


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("statsu", "raftkv: error: unknown subcommand 'statsu'; did you mean 'status'?"),
        ("ptu k v", "did you mean 'put'?"),
        ("gte k", "did you mean 'get'?"),
        ("GET k", "did you mean 'get'?"),
        ("delete k", "did you mean 'del'?"),
        ("--endpoints a:1 compact 5", "did you mean 'compaction'?"),
        ("lease grnat 5", "raftkv lease: error: unknown subcommand 'grnat'; did you mean 'grant'?"),
        ("learn chek 1", "did you mean 'check'?"),
        ("sim replya 1", "did you mean 'replay'?"),
        ("history chek --model set file", "did you mean 'check'?"),
        ("help statsu", "did you mean 'status'?"),
        ("help lease grnat", "did you mean 'grant'?"),
        ("set k v", "did you mean 'put'?"),
        ("start", "did you mean 'up' or 'restart NAME'?"),
        ("ls", """did you mean 'get --prefix "" --keys-only' or 'ps'?"""),
        ("member ls", "did you mean 'list'?"),
        ("statsu --watch", "did you mean 'status'?"),
        ("xyzzy", "unknown subcommand 'xyzzy'; `raftkv help` lists them all"),
        ("alarm xyzzy", "unknown subcommand 'xyzzy'; choose from list, disarm"),
        ("help put xyzzy", "unknown subcommand 'xyzzy'; raftkv put has none"),
    ],
)
def test_unknown_subcommand_gets_a_suggestion(cli, line, message):
    code, output, errors = cli(*line.split())
    assert (code, output) == (Exit.USAGE, "")
    assert errors.endswith(f"{message}\n")


@pytest.mark.parametrize(
    ("line", "command", "message"),
    [
        ("up --node 3", "raftkv up", "--node; did you mean '--nodes'?"),
        ("get --prefx", "raftkv get", "--prefx; did you mean '--prefix'?"),
        ("get k --limt=1", "raftkv get", "--limt; did you mean '--limit'?"),
        ("member add n --peer-url u", "raftkv member add", "--peer-url; did you mean '--peer-urls'?"),
        ("--usr root get k", "raftkv", "--usr; did you mean '--user'?"),
        ("get k --xyzzy", "raftkv get", "--xyzzy"),
        ("put k v -- --more", "raftkv put", "--more"),
        ("-x get k --prefix", "raftkv", "-x"),
    ],
)
def test_unknown_flag_gets_the_subcommands_usage_and_the_nearest_flag(cli, line, command, message):
    code, output, errors = cli(*line.split())
    assert (code, output) == (Exit.USAGE, "")
    assert errors.startswith(f"usage: {command} ")
    assert errors.endswith(f"\n{command}: error: unrecognized arguments: {message}\n")


@pytest.mark.parametrize("words", [[], ["lease"]])
def test_a_missing_subcommand_prints_the_help(cli, words):
    assert cli(*words) == (Exit.USAGE, cli("help", *words)[1], "")


@pytest.mark.parametrize("words", [[], ["lease"]])
def test_a_missing_subcommand_is_reported_as_json_when_requested(cli, words, monkeypatch):
    monkeypatch.setenv("RAFTKV_WRITE_OUT", "json")
    code, output, _ = cli(*words)
    assert (code, json.loads(output)["kind"]) == (Exit.USAGE, "UsageError")


def test_a_missing_subcommand_is_not_blamed_on_its_flag(cli):
    _, _, errors = cli("snapshot", "--debug")
    assert errors.endswith("required: SUBCOMMAND\n")


def test_a_value_with_dashes_is_not_reported_as_a_flag(cli):
    _, _, errors = cli("user", "add", "--new-user-password", "--secret")
    assert errors.endswith("required: NAME[:PASSWORD]\n")


def test_suggestion_is_printed_as_json_when_requested(cli):
    code, output, errors = cli("lease", "lsit", "--json")
    assert (code, errors) == (Exit.USAGE, "")
    assert json.loads(output)["error"] == "unknown subcommand 'lsit'; did you mean 'list'?"


def test_key_that_resembles_check_is_still_a_key():
    assert build_parser().parse_args(["history", "chek", "--limit", "1"]).key == "chek"


# ---------------------------------------------------------------- parsing


def test_every_handler_can_be_imported():
    """A handler is imported only when it runs, so no other subcommand would notice a broken import."""
    for command in COMMANDS:
        get_handler = command.parser.get_default("get_handler")
        if get_handler is None:
            assert command.parser.subcommands(), command.path
        else:
            assert callable(get_handler()), command.path


@pytest.mark.parametrize("name", TOP_LEVEL)
def test_parser_for_one_subcommand_agrees_with_the_full_parser(name):
    expected = {
        command.path: command.parser.format_help() for command in COMMANDS if command.path[:1] == (name,)
    }
    partial = walk(build_parser(name).subcommands()[name], (name,))
    assert {command.path: command.parser.format_help() for command in partial} == expected


@pytest.mark.parametrize("name", ["get", "lease", "member", "defrag", "serve"])
def test_frequent_subcommands_build_only_their_own_parser(name):
    assert list(build_parser(name).subcommands()) == [name]


@pytest.mark.parametrize("options", ["--endpoints put", "--endpoints=put --hex", "-w json --password -x"])
def test_options_before_the_subcommand_do_not_make_it_build_other_parsers(options):
    words = [*options.split(), "get", "put"]
    parser = build_parser(*words)
    assert list(parser.subcommands()) == ["get"]
    assert parser.parse_args(words).key == build_parser().parse_args(words).key == "put"


def test_client_options_are_accepted_before_the_subcommand() -> None:
    arguments = build_parser().parse_args(["-w", "table", "--hex", "lease", "list"])
    assert (arguments.write_out, arguments.hex, arguments.json, arguments.endpoint) == (
        "table",
        True,
        None,
        None,
    )
    arguments = build_parser().parse_args(["--endpoints", "a:1", "lease", "list", "--endpoints", "b:1"])
    assert arguments.endpoint == ["b:1"]


def test_a_command_to_run_keeps_its_own_options() -> None:
    watch = build_parser().parse_args(["watch", "k", "--rev", "3", "--", "sh", "-c", "--", "x"])
    assert (watch.key, watch.rev, watch.program) == ("k", 3, ["sh", "-c", "--", "x"])
    lock = build_parser().parse_args(["lock", "l", "--ttl", "3", "--", "ls", "-l"])
    assert (lock.name, lock.ttl, lock.program) == ("l", 3, ["ls", "-l"])


def test_history_key_and_history_check_coexist() -> None:
    parser = build_parser()
    assert parser.parse_args(["history", "k"]).key == "k"
    assert parser.parse_args(["history", "--", "check"]).key == "check"
    check = parser.parse_args(["history", "check", "--model", "bank", "file"])
    assert check.files == ["file"]


# ---------------------------------------------------------------- etcdctl's spellings


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("get a --prefix=true", {"prefix": True}),
        ("get --prefix=false a b --keys-only=1", {"prefix": False, "keys_only": True, "key": "a"}),
        ("get a --prefix --prefix=F", {"prefix": False}),
        ("get a --prefix=false --from-key=true", {"prefix": False, "from_key": True}),
        ("--hex=true get a", {"hex": True}),
        ("--hex get a --hex=false", {"hex": False}),
        ("get a --insecure-transport=0", {"secure_transport": True}),
        ("put a -- --prev-kv=true", {"prev_kv": False, "value": "--prev-kv=true"}),
        ("role grant-permission app --prefix=true readwrite /app/", {"prefix": True}),
        ("endpoint --cluster status", {"cluster": True}),
        ("endpoint --cluster=false -w table health", {"cluster": False, "write_out": "table"}),
        ("user --user add list", {"user": "add"}),
    ],
)
def test_switches_take_a_value_and_options_may_precede_a_nested_subcommand(line, expected):
    words = shlex.split(line)
    arguments = vars(build_parser(words[0]).parse_args(words))
    assert {name: arguments[name] for name in expected} == expected


def test_a_switch_with_another_value_is_a_usage_error(cli):
    code, _, errors = cli("get", "a", "--prefix=yes")
    assert code == Exit.USAGE
    assert "--prefix=yes: write --prefix, --prefix=true or --prefix=false" in errors


def test_a_switch_that_is_false_overrides_its_variable(monkeypatch):
    monkeypatch.setenv("RAFTKV_INSECURE_SKIP_TLS_VERIFY", "true")
    line = ["get", "a", "--cacert", "ca.pem"]
    assert _given_tls(build_parser().parse_args(line)).trusts_all
    assert not _given_tls(build_parser().parse_args([*line, "--insecure-skip-tls-verify=false"])).trusts_all


def test_a_value_with_a_dash_is_told_what_it_needs(capsys):
    with pytest.raises(SystemExit):
        build_parser().parse_args(["put", "k", "-Xmx1g"])
    assert "write -- before" in capsys.readouterr().err
    assert build_parser().parse_args(["put", "k", "--", "-Xmx1g"]).value == "-Xmx1g"
