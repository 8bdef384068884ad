"""A fully built member: the conditions under which it refuses to start, and its cleanup."""

import asyncio
import io
import json
import shutil
import socket
from collections.abc import Callable
from pathlib import Path

import aiohttp
import pytest

from raftkv.errors import ConfigError, DataDirInUse, DataDirMismatch, StorageError
from raftkv.schema.maintenance import AlarmAction, AlarmRequest, AlarmType
from raftkv.server.config import Config
from raftkv.server.main import EventLog
from raftkv.trace import RoleChanged, Stopped, TornTailCut, VoteCast
from tests.refused_start import changes_nothing
from tests.server.in_loop import Running, start
from tests.server.single_member import free_port, put
from tests.server.single_member import make_config as make_config


@pytest.fixture(autouse=True)
def _no_warnings_about_a_busy_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    """Such a warning would be counted with the others, and would suppress the next one of its kind."""
    monkeypatch.setattr("raftkv.server.runtime.metrics.WARN_SECONDS", 300)


async def test_a_restarted_member_keeps_its_data_and_its_ids(make_config: Callable[..., Config]) -> None:
    config = make_config()
    running = await start(config)
    assert await put(config, "a2V5") == 2
    ids = running.server.node.member_id, running.server.node.cluster_id
    await running.stop()
    running = await start(config)
    assert await put(config, "a2V5") == 3
    assert (running.server.node.member_id, running.server.node.cluster_id) == ids
    await running.stop()


async def test_trace_endpoint_streams_the_members_events(make_config: Callable[..., Config]) -> None:
    config = make_config()
    running = await start(config)
    await put(config, "a2V5")
    async with (
        aiohttp.ClientSession() as session,
        session.get(f"{config.listen_client_urls[0]}/raftkv/v1/trace") as reply,
    ):
        assert await reply.content.readline() == b": events of n1\n"
        running.server.node.latency.took("a slow step", 300.0)
        told = [await reply.content.readline() for _ in range(3)]
        assert b"a slow step blocked the event loop for 300000 ms" in told[2]
        await running.stop()
    assert "a slow step blocked the event loop" in running.lines.getvalue()


async def test_an_alarm_is_traced_and_logged_once_in_each_run(make_config: Callable[..., Config]) -> None:
    config = make_config()
    running = await start(config)
    await running.ready()
    node = running.server.node
    async with (
        aiohttp.ClientSession() as session,
        session.get(f"{config.listen_client_urls[0]}/raftkv/v1/trace") as reply,
    ):
        await reply.content.readline()
        for action in (AlarmAction.ACTIVATE, AlarmAction.DEACTIVATE, AlarmAction.ACTIVATE):
            await node.propose(AlarmRequest(action, node.member_id, AlarmType.NOSPACE))
        assert running.lines.getvalue().count("alarm NOSPACE on n1") == 3
        await reply.content.readuntil(b"event: AlarmCleared\n")
        traced = json.loads((await reply.content.readline()).removeprefix(b"data:"))
        await running.stop()
    assert (traced["alarm"], traced["member_id"]) == ("NOSPACE", f"{node.member_id:x}")
    running = await start(config)
    await running.ready()
    await running.stop()
    assert running.lines.getvalue().count("alarm NOSPACE on n1") == 1


async def test_metrics_are_served_on_the_metrics_urls(make_config: Callable[..., Config]) -> None:
    url = f"http://127.0.0.1:{free_port()}"
    config = make_config(listen_metrics_urls=url)
    running = await start(config)
    await put(config, "a2V5")
    async with aiohttp.ClientSession() as session:
        for at in (url, config.listen_client_urls[0]):
            async with session.get(f"{at}/metrics") as reply:
                assert "\netcd_mvcc_put_total 1\n" in await reply.text()
    await running.stop()
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", int(url.rsplit(":", 1)[1])))


async def test_bind_error_names_the_flag(make_config: Callable[..., Config], tmp_path: Path) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{taken.getsockname()[1]}"
        with changes_nothing(tmp_path), pytest.raises(ConfigError, match=f"--listen-metrics-urls {url}"):
            await start(make_config(listen_metrics_urls=url))


async def test_a_stopped_server_leaves_no_task_and_no_port(make_config: Callable[..., Config]) -> None:
    config = make_config()
    before = asyncio.all_tasks()
    running = await start(config)
    await put(config, "a2V5")
    await running.stop()
    assert asyncio.all_tasks() == before
    for url in (*config.listen_client_urls, *config.listen_peer_urls):
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", int(url.rsplit(":", 1)[1])))


async def test_changed_initial_cluster_is_accepted_with_state_existing(
    make_config: Callable[..., Config],
) -> None:
    config = make_config()
    await (await start(config)).stop()
    peer = config.listen_peer_urls[0]
    changed = make_config(
        listen_peer_urls=peer,
        initial_advertise_peer_urls=peer,
        initial_cluster=f"n1={peer},n2=http://127.0.0.1:1",
        initial_cluster_state="existing",
    )
    await (await start(changed)).stop()


async def test_snapshots_without_a_wal_are_kept_and_the_start_is_refused(
    make_config: Callable[..., Config], tmp_path: Path
) -> None:
    config = make_config(snapshot_count="5")
    running = await start(config)
    for _ in range(30):
        await put(config, "a2V5")
    await running.server.node.snapshot_now()
    await running.stop()
    shutil.rmtree(tmp_path / "n1" / "member" / "wal")
    with changes_nothing(tmp_path), pytest.raises(DataDirMismatch, match="its WAL is missing"):
        await start(config)


async def test_second_process_on_the_data_directory_is_refused(make_config: Callable[..., Config]) -> None:
    running = await start(make_config())
    with pytest.raises(DataDirInUse):
        await start(make_config())
    await running.stop()


async def test_uncreatable_data_directory_is_named_in_the_error(
    make_config: Callable[..., Config], tmp_path: Path
) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(StorageError, match="file"):
        await start(make_config(data_dir=str(tmp_path / "file" / "n1")))


@pytest.mark.parametrize("kind", ["client", "peer"])
async def test_port_in_use_is_named_and_the_data_directory_is_released(
    make_config: Callable[..., Config], kind: str
) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        url = f"http://127.0.0.1:{taken.getsockname()[1]}"
        urls = {f"listen_{kind}_urls": url}
        if kind == "peer":
            urls["initial_advertise_peer_urls"] = url
        with pytest.raises(ConfigError, match=f"--listen-{kind}-urls {url}"):
            await (await start(make_config(**urls))).task
    await (await start(make_config())).stop()


async def test_joining_a_cluster_that_is_not_running_is_refused(make_config: Callable[..., Config]) -> None:
    config = make_config(initial_cluster_state="existing")
    with pytest.raises(ConfigError, match="tried: none, --initial-cluster names no other member"):
        await start(config)
    assert not (Path(config.data_folder) / "member" / "wal").exists()


async def test_log_lines_name_the_member_and_the_event(make_config: Callable[..., Config]) -> None:
    config = make_config()
    running = await start(config)
    await put(config, "a2V5")
    await running.stop()
    lines = running.lines.getvalue().splitlines()
    assert any("info    n1: started as n1" in line for line in lines)
    assert any(line.endswith("n1: became leader in term 2") for line in lines)
    assert not any("vote" in line for line in lines), "votes are for --log-level debug"


def test_json_log_lines_hold_the_event(make_config: Callable[..., Config]) -> None:
    lines = io.StringIO()
    log = EventLog(make_config(log_format="json", log_level="debug"), lines)
    log.emit(VoteCast(7, 3, granted=True, pre_vote=False))
    line = json.loads(lines.getvalue())
    assert (line["event"], line["candidate"], line["term"], line["granted"]) == ("VoteCast", 7, 3, True)
    assert line["msg"] == "gave 7 its vote for term 3"


def test_failure_is_logged_as_an_error_and_a_requested_stop_is_not(
    make_config: Callable[..., Config],
) -> None:
    lines = io.StringIO()
    log = EventLog(make_config(log_level="error"), lines)
    log.emit(Stopped("shutdown requested"))
    assert lines.getvalue() == ""
    log.emit(Stopped("the log is damaged", failed=True))
    assert "error   n1: stopped: the log is damaged" in lines.getvalue()


def test_only_the_wanted_levels_are_logged(make_config: Callable[..., Config]) -> None:
    lines = io.StringIO()
    log = EventLog(make_config(log_level="warning"), lines)
    log.emit(RoleChanged("leader", 3))
    log.emit(TornTailCut("segment", 10, 20))
    assert "unfinished batch of 20 bytes" in lines.getvalue()
    assert "leader" not in lines.getvalue()


async def test_unhandled_assertion_in_raftkv_stops_the_member(make_config: Callable[..., Config]) -> None:
    config = make_config()
    running = await start(config)
    await put(config, "a2V5")
    with pytest.raises(AssertionError, match="a gap in the log") as raised:
        running.server.node.status().log.__class__([object.__new__(_Gap)])
    running.server.on_loose_end({"message": "task failed", "exception": raised.value})
    with pytest.raises(AssertionError, match="a gap in the log"):
        await running.task
    assert "unhandled exception in a background task" in running.lines.getvalue()


class _Gap:
    """A fake entry whose index leaves a gap."""

    index = 9


async def test_unhandled_assertion_in_a_library_does_not_stop_the_member(
    make_config: Callable[..., Config],
) -> None:
    config = make_config()
    running = await start(config)
    try:
        raise AssertionError("not ours")
    except AssertionError as error:
        running.server.on_loose_end({"message": "task failed", "exception": error})
    assert await put(config, "a2V5") == 2
    await running.stop()


def _lines(members: list[Running]) -> list[str]:
    return [line for running in members for line in running.lines.getvalue().splitlines()]


async def test_a_member_that_lost_its_data_does_not_start_as_if_new(
    make_config: Callable[..., Config], tmp_path: Path
) -> None:
    """It would have forgotten its vote and the entries that it acknowledged."""
    peers = [f"http://127.0.0.1:{free_port()}" for _ in range(3)]
    cluster = ",".join(f"n{i}={url}" for i, url in enumerate(peers, 1))
    configs = [
        make_config(
            name=f"n{i}",
            data_dir=str(tmp_path / f"n{i}"),
            listen_peer_urls=url,
            initial_advertise_peer_urls=url,
            initial_cluster=cluster,
        )
        for i, url in enumerate(peers, 1)
    ]
    members = [await start(config) for config in configs]
    for config in configs:
        await put(config, "a2V5")
    while not all(m.name for r in members for m in r.server.node.machine.membership.members()):
        await asyncio.sleep(0.01)
    assert any("follows n" in line for line in _lines(members))
    assert any(": leads in term" in line for line in _lines(members))
    assert not any(f"{one.name}: follows {one.name}" in line for one in configs for line in _lines(members))
    assert not any("follows " in line and "follows n" not in line for line in _lines(members))
    await members[0].stop()
    shutil.rmtree(tmp_path / "n1")
    with (
        changes_nothing(tmp_path / "n1"),
        pytest.raises(DataDirMismatch, match="part of this cluster before"),
    ):
        await start(configs[0])
    for running in members[1:]:
        await running.stop()


async def test_member_serves_with_check_rules(
    make_config: Callable[..., Config],
) -> None:
    config = make_config(check_rules="true")
    running = await start(config)
    assert await put(config, "a2V5") == 2
    await running.stop()


async def test_open_client_port_logs_a_warning(make_config: Callable[..., Config], tmp_path: Path) -> None:
    config = make_config()
    running = await start(config)
    await put(config, "a2V5")
    await running.stop()
    assert "other machines" not in running.lines.getvalue()
    port = free_port()
    urls = f"http://127.0.0.1:{free_port()},http://0.0.0.0:{port}"
    running = await start(make_config(listen_client_urls=urls, data_dir=str(tmp_path / "wide")))
    await running.serving()
    await running.stop()
    assert f"warning n1: http://0.0.0.0:{port} is reachable from the network" in running.lines.getvalue()


@pytest.mark.parametrize("flags", [{}, {"peer_auto_tls": "true"}])
async def test_open_peer_port_logs_a_warning(
    make_config: Callable[..., Config], flags: dict[str, str]
) -> None:
    """A self-signed certificate does not authenticate a peer."""
    scheme = "https" if flags else "http"
    urls = f"{scheme}://127.0.0.1:{free_port()},{scheme}://0.0.0.0:{free_port()}"
    advertised = urls.partition(",")[0]
    config = make_config(listen_peer_urls=urls, initial_advertise_peer_urls=advertised, **flags)
    running = await start(config)
    await running.serving()
    await running.stop()
    warned = [line for line in running.lines.getvalue().splitlines() if " warning " in line]
    assert len(warned) == 1
    assert f"n1: the peer port {config.listen_peer_urls[1]} is open to the network" in warned[0]
    assert "--peer-trusted-ca-file" in warned[0]
