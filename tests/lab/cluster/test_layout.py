"""The cluster's directory, its marker file, and the members that it describes."""

import json
from pathlib import Path

import pytest

from raftkv.cli.admin.flags import FLAGS
from raftkv.lab.cluster import layout as layouts
from raftkv.lab.cluster.cluster import member_command
from raftkv.lab.cluster.errors import NoCluster, NotOurs, UnknownMember, WrongArguments
from raftkv.lab.cluster.layout import Layout, MemberPlace, default_root, next_member, parse_ports, plan
from raftkv.server.config import Config
from raftkv.tls.trust import Tls

pytestmark = pytest.mark.slow


@pytest.fixture
def layout(tmp_path: Path) -> Layout:
    layout = plan(tmp_path / "c", 3, (1, 2, 3, 4, 5, 6), ("--log-level", "debug"))
    layouts.make_directory(layout)
    layouts.save(layout)
    return layout


def test_layout_round_trip(layout: Layout) -> None:
    assert layouts.load(layout.root) == layout
    assert [path.name for path in layout.root.iterdir()] == [layouts.MARKER]
    assert layout.root.stat().st_mode & 0o777 == 0o700


def test_default_ports_are_those_of_etcd(tmp_path: Path) -> None:
    urls = [(m.name, m.client_url, m.peer_url) for m in plan(tmp_path / "c", 3).members]
    assert urls == [
        ("n1", "http://127.0.0.1:2379", "http://127.0.0.1:2380"),
        ("n2", "http://127.0.0.1:22379", "http://127.0.0.1:22380"),
        ("n3", "http://127.0.0.1:32379", "http://127.0.0.1:32380"),
    ]


def test_two_clusters_on_the_same_ports_have_different_tokens(tmp_path: Path) -> None:
    assert plan(tmp_path / "c", 3).token != plan(tmp_path / "c", 3).token


@pytest.mark.parametrize(("size", "ports"), [(0, ()), (6, ()), (-1, ()), (3, (1, 2)), (1, (1, 2, 3, 4))])
def test_an_impossible_cluster_is_refused(tmp_path: Path, size: int, ports: tuple[int, ...]) -> None:
    with pytest.raises(WrongArguments):
        plan(tmp_path / "c", size, ports)


def test_ports_may_have_spaces_and_invalid_ones_are_refused() -> None:
    assert parse_ports("1, 2,65535") == (1, 2, 65535)
    for text in ("", "1,", "0", "65536", "-1", "1;2", "a", "²", "1,1"):
        with pytest.raises(WrongArguments):
            parse_ports(text)


def test_path_without_a_marker_has_no_cluster(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    for root in (tmp_path, tmp_path / "absent", tmp_path / "file"):
        with pytest.raises(NoCluster):
            layouts.load(root)


def test_empty_directory_is_accepted_and_a_file_is_refused(tmp_path: Path) -> None:
    (tmp_path / "empty").mkdir()
    found = plan(tmp_path / "empty", 1)
    layouts.make_directory(found)
    assert found.made_folder is False
    (tmp_path / "file").write_text("mine")
    with pytest.raises(NotOurs):
        layouts.make_directory(plan(tmp_path / "file", 1))


@pytest.mark.parametrize("name", ["", "n", "x1", "../n1", "n1/../..", "n²", "N1"])
def test_member_name_cannot_escape_the_directory(layout: Layout, name: str) -> None:
    marker = layout.root / layouts.MARKER
    content = json.loads(marker.read_text())
    content["members"][0]["name"] = name
    marker.write_text(json.dumps(content))
    with pytest.raises(NotOurs):
        layouts.load(layout.root)


def test_unknown_member_error_lists_the_members(layout: Layout) -> None:
    assert layout.member("n2").client_port == 3
    with pytest.raises(UnknownMember, match="'n9' in this cluster; its members are n1, n2, n3"):
        layout.member("n9")


def test_default_directory_comes_from_the_environment_or_the_cwd(tmp_path: Path) -> None:
    assert default_root({}, tmp_path) == tmp_path / ".raftkv"
    assert default_root({"RAFTKV_DATA": ""}, tmp_path) == tmp_path / ".raftkv"
    assert default_root({"RAFTKV_DATA": "x"}, tmp_path) == tmp_path / "x"
    assert default_root({"RAFTKV_DATA": "/x"}, tmp_path) == Path("/x")


def test_member_command_line_is_a_valid_configuration(layout: Layout) -> None:
    words = member_command(layout, layout.members[1])
    serve = words.index("serve")
    given = dict(zip(words[serve + 1 :: 2], words[serve + 2 :: 2], strict=True))
    assert set(given) <= {f"--{flag.name}" for flag in FLAGS}
    config = Config.from_flags({name[2:].replace("-", "_"): value for name, value in given.items()})
    assert config.name == "n2"
    assert config.data_dir == str(layout.root / "n2" / "data")
    assert config.listen_client_urls == config.advertise_client_urls == ("http://127.0.0.1:3",)
    assert config.initial_cluster["n3"] == ("http://127.0.0.1:6",)
    assert (config.initial_cluster_token, config.log_level) == (layout.token, "debug")


def test_a_new_member_gets_the_lowest_free_name_and_the_usual_ports(tmp_path: Path) -> None:
    usual = plan(tmp_path / "c", 3)
    assert next_member(usual) == MemberPlace("n4", 42379, 42380)
    without_n2 = usual._replace(members=(usual.members[0], usual.members[2]))
    assert next_member(without_n2) == usual.members[1]
    assert next_member(usual, (7, 8)) == MemberPlace("n4", 7, 8)
    assert next_member(plan(tmp_path / "c", 1, (5, 6))) == MemberPlace("n2", 0, 0)
    assert next_member(plan(tmp_path / "c", 5)) == MemberPlace("n6", 0, 0)
    with pytest.raises(WrongArguments):
        next_member(usual, (7,))


def test_member_options_are_stored_and_reach_the_command_line(tmp_path: Path) -> None:
    link = tmp_path / "link"
    link.symlink_to(tmp_path / "c")
    kind = plan(tmp_path / "c", 1)._replace(chaos=True, core="my.py:Mine", changed=True, temporary=str(link))
    layouts.make_directory(kind)
    layouts.save(kind)
    assert layouts.load(kind.root) == kind
    words = " ".join(member_command(kind, kind.members[0]))
    assert "--core my.py:Mine" in words
    assert "--initial-cluster-state existing" in words
    assert "--chaos true" in words


def test_a_core_runs_on_the_members_that_are_named(tmp_path: Path) -> None:
    layout = plan(tmp_path / "c", 3)._replace(core="my.py:Mine", core_on=("n2",))
    layouts.make_directory(layout)
    layouts.save(layout)
    assert layouts.load(layout.root) == layout
    own = ["--core" in member_command(layout, member) for member in (*layout.members, next_member(layout))]
    assert own == [False, True, False, False]


def test_tls_is_stored_and_applies_to_new_members(tmp_path: Path) -> None:
    layout = plan(tmp_path / "c", 1).with_tls()
    layouts.make_directory(layout)
    layouts.save(layout)
    assert layouts.load(layout.root) == layout
    new = next_member(layout)
    assert (new.client_url, new.tls) == ("https://127.0.0.1:22379", Tls(f"{layout.root}/certs/ca.pem"))
    words = member_command(layout, layout.members[0])
    assert words[words.index("--listen-peer-urls") + 1] == "https://127.0.0.1:2380"
    assert f"{layout.root}/certs/peer-ca.pem" in words
    layouts.make_certificates(layout, pytest.fail)
    given = {word for word in words if word.startswith(str(layout.certs))}
    assert {Path(word).exists() for word in given} == {True}


def test_token_file_is_private_and_created_once(tmp_path: Path) -> None:
    layout = plan(tmp_path / "c", 1)
    layouts.make_directory(layout)
    layouts.make_token(layout)
    first = layout.token_file.read_text()
    layouts.make_token(layout)
    assert layout.token_file.read_text() == first
    assert layout.token_file.stat().st_mode & 0o777 == 0o600


def test_empty_token_file_of_an_interrupted_start_is_replaced(tmp_path: Path) -> None:
    layout = plan(tmp_path / "c", 1)
    layouts.make_directory(layout)
    layout.token_file.touch()
    layouts.make_token(layout)
    assert layout.token_file.read_text().strip() and layouts.is_token_private(layout)


def test_member_is_found_by_its_number(tmp_path: Path) -> None:
    layout = plan(tmp_path / "c", 3)
    assert layout.member("2") == layout.member("n2") == layout.members[1]
