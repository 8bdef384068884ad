"""A backup as curl saves it, and the files that are mistaken for a backup."""

import gzip
import json
import shutil
import tracemalloc
from base64 import b64encode
from io import BufferedReader

import pytest

from raftkv.errors import NotABackup, SnapshotDamaged
from raftkv.server.backup import load_backup
from raftkv.server.backup_download import DownloadReader
from raftkv.server.backup_file import SEAL_BYTES, verify_backup
from tests.cli.command import Here
from tests.cli.fake_member import closed_url
from tests.server.backups import machine_with_data, sealed, snapshot_of
from tests.server.etcd_format.databases import exported


def responses(backup, chunk_bytes=300, indent=None):
    body, seal = backup[:-SEAL_BYTES], backup[-SEAL_BYTES:]
    chunks = [*(body[start : start + chunk_bytes] for start in range(0, len(body), chunk_bytes)), seal]
    return [json.dumps({"result": {"blob": b64encode(one).decode()}}, indent=indent) + "\n" for one in chunks]


def download(backup, **options):
    return "".join(responses(backup, **options)).encode()


BACKUP = sealed(snapshot_of(machine_with_data()))
ETCD_BACKUP = sealed(exported(machine_with_data()))
LINES = responses(BACKUP)
EXPORT = b'{"format": "raftkv-export/1", "keys": 0}\n'
NO_TOKEN = '{"error":"etcdserver: user name is empty","code":3}'

SAVED_BY = {
    "curl": download,
    "curl -i": lambda backup: b"HTTP/1.1 200 OK\r\nServer: x\r\n\r\n" + download(backup),
    "jq": lambda backup: download(backup, indent=2),
    "PowerShell": lambda backup: download(backup).decode().replace("\n", "\r\n").encode("utf-16"),
    "an editor": lambda backup: download(backup).decode().strip().replace("\n", "\n\n").encode("utf-8-sig"),
}


@pytest.fixture
def file(tmp_path):
    return tmp_path / "file"


@pytest.mark.parametrize("backup", [BACKUP, ETCD_BACKUP], ids=["raftkv", "etcd"])
@pytest.mark.parametrize("program", SAVED_BY)
def test_a_download_reads_like_its_backup(file, backup, program):
    file.write_bytes(backup)
    expected = verify_backup(file), load_backup(file).digest()
    file.write_bytes(SAVED_BY[program](backup))
    assert (verify_backup(file), load_backup(file).digest()) == expected


@pytest.mark.parametrize(
    ("lines", "cause"),
    [
        (LINES[:-1], "cut short"),
        ([LINES[0], LINES[1][:50]], "cut short"),
        ([LINES[0][:50]], "cut short"),
        ([], "is empty"),
        (LINES[1:], "SHA-256 at its end is wrong"),
        ([LINES[0], "{\n}\n", *LINES[1:]], "response 2 of this download is not part"),
        ([*LINES[:-1], LINES[-1].strip() + ","], "is not part of a backup"),
        ([NO_TOKEN], "user name is empty.*Authorization"),
        ([LINES[0], '{"error":{"message":"etcdserver: server stopped"}}'], "server stopped"),
        (["Method Not Allowed\n"], "Method Not Allowed.*-X POST"),
    ],
)
def test_a_failed_download_is_refused_with_its_cause(file, lines, cause):
    file.write_text("".join(lines))
    with pytest.raises(NotABackup, match=cause):
        load_backup(file, skip_hash_check=True)


def test_the_backup_inside_a_download_is_checked_too(file):
    file.write_bytes(download(sealed(BACKUP[:600])))
    with pytest.raises(SnapshotDamaged, match=r"damaged at offset [1-9]"):
        verify_backup(file)


@pytest.mark.slow
def test_a_download_is_not_held_in_memory(file):
    size = 8 << 20
    file.write_bytes(download(sealed(bytes(size)), chunk_bytes=32 << 10))
    tracemalloc.start()
    try:
        with file.open() as text, BufferedReader(DownloadReader(text, "file")) as reader:
            assert sum(map(len, iter(lambda: reader.read(4096), b""))) == size + SEAL_BYTES
        assert tracemalloc.get_traced_memory()[1] < size / 4
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(("kind", "command"), [("zip", "unzip"), ("tar", "tar -xf"), ("gztar", "tar -xf")])
def test_an_archive_is_refused_with_the_command_that_unpacks_it(tmp_path, file, kind, command):
    file.write_bytes(ETCD_BACKUP)
    archive = tmp_path / shutil.make_archive(str(file), kind, tmp_path, file.name)
    with pytest.raises(NotABackup) as raised:
        verify_backup(archive)
    assert str(raised.value).endswith(f"{command} {archive}")


@pytest.mark.slow
@pytest.mark.parametrize("line", ["snapshot status", "snapshot restore", "up --ports auto --restore"])
@pytest.mark.parametrize(
    ("content", "advice"),
    [
        (gzip.compress(BACKUP), "gzip -d < file > file.unpacked"),
        (EXPORT, "raftkv import file"),
        (NO_TOKEN.encode(), "'Authorization: TOKEN'"),
        (download(BACKUP)[:-20], "download it again"),
    ],
    ids=["gzip", "export", "error", "cut"],
)
def test_a_refusal_says_what_to_type_and_leaves_nothing_behind(tmp_path, file, line, content, advice):
    file.write_bytes(content)
    done = Here(tmp_path)(*line.split(), "file")
    assert done.returncode == 1
    assert done.stderr.endswith(f"{advice}\n") and "damaged" not in done.stderr
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.slow
@pytest.mark.parametrize(
    "content", [BACKUP, ETCD_BACKUP, download(BACKUP)], ids=["raftkv", "etcd", "download"]
)
def test_import_recognizes_a_backup(tmp_path, file, content):
    file.write_bytes(content)
    assert "raftkv up --restore file" in Here(tmp_path)("import", "file", "--endpoints", closed_url()).stderr
