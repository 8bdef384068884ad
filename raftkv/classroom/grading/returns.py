"""The archive with which Canvas or Moodle hands each student their feedback.

Both sites go by the numbers in the names of their own download. So a name is copied from there, and never
made from the roster. Canvas shows the file under the name of the student's upload, and to their whole group.
"""

from collections.abc import Collection, Mapping, Sequence
from io import BytesIO
from re import Match
from stat import S_IFREG
from typing import NamedTuple
from unicodedata import normalize
from zipfile import ZipFile, ZipInfo

from raftkv.classroom.grading.matching import is_same_name
from raftkv.classroom.grading.roster_file import Row
from raftkv.classroom.grading.submissions import Handed, Owner, canvas_uploads

TEXT = "feedback.txt"


class Address(NamedTuple):
    """The ``name`` in the archive under which a student gets a file, or else the ``problem``."""

    name: str = ""
    problem: str = ""


def address_of(row: Row, files: Mapping[Owner, Sequence[Handed]], shared: Collection[int]) -> Address | None:
    """Return the address of a student's feedback, or None if they have submitted to neither site.

    ``shared`` has the file ids of Canvas, and the numbers of Moodle, that occur under several names.
    """
    if row.in_worksheet("group"):
        return Address(problem="Moodle would take a participant's number for that of a group")
    owners = [owner for owner in files if owner.system]
    if not owners:
        return None
    owner = owners[0]
    if len({one.label for one in owners}) > 1:
        return Address(problem="the download has them under several numbers")
    if owner.system == "moodle":
        return _in_moodle(row, owner, shared)
    uploads = {number: name for one in owners for number, name in canvas_uploads(one, files[one]).items()}
    return _in_canvas(row, owner, uploads, shared)


def _in_moodle(row: Row, owner: Owner, shared: Collection[int]) -> Address:
    if not owner.id or owner.id != normalize("NFKC", row.in_worksheet("moodle") or owner.id):
        return Address(problem="their files do not have their participant number")
    if int(owner.id) in shared:
        return Address(problem="their files have the same number as another student's")
    return Address(f"{owner.label}_assignsubmission_file/{TEXT}")


def _in_canvas(row: Row, owner: Owner, uploads: Mapping[int, Match[str]], shared: Collection[int]) -> Address:
    if any(number in shared for number in uploads):
        return Address(problem="Canvas would show it to their whole group")
    if row.name and not is_same_name(row.name, owner.name):
        return Address(problem="their files have another name, which may be that of a group")
    for _, name in sorted(uploads.items(), reverse=True):  # only a file of the latest attempt will do
        prefix, ending = name.string[: name.start("file")], name["file"].lower().rpartition(".")[2]
        if ending in ("py", "txt", "zip"):
            return Address(prefix + ("feedback.zip" if ending == "zip" else TEXT))
    return Address(problem="Canvas would give it the name of a file that is not text")


def archive(texts: Mapping[str, str]) -> bytes:
    """Return the archive for texts by the ``name`` of their address."""
    files = {}
    for name, text in texts.items():
        files[name] = _zipped({TEXT: text.encode()}) if name.endswith(".zip") else text.encode()
    return _zipped(files)


def _zipped(files: Mapping[str, bytes]) -> bytes:
    data = BytesIO()
    with ZipFile(data, "w") as zipped:
        for name, content in files.items():
            member = ZipInfo(name)  # without the time, so that equal grades give equal bytes
            member.external_attr = (S_IFREG | 0o644) << 16
            zipped.writestr(member, content)
    return data.getvalue()
