"""Archives this raftkv as a wheel, for a kit and for the course's site.

It works from any installation, which has neither ``pyproject.toml`` nor a build tool.
"""

import csv
import re
from base64 import urlsafe_b64encode
from collections.abc import Collection, Mapping
from hashlib import sha256
from importlib.metadata import distributions
from io import BytesIO, StringIO
from pathlib import Path
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

from raftkv import __version__
from raftkv.errors import ConfigError

PACKAGE = Path(__file__).parents[2]

WHEEL_NAME = f"raftkv-{__version__}-py3-none-any.whl"

_ABOUT_THE_WHEEL = "Wheel-Version: 1.0\nGenerator: raftkv\nRoot-Is-Purelib: true\nTag: py3-none-any\n"


def build_wheel() -> bytes:
    """Return a wheel of the whole package, with all solutions. Raises ConfigError."""
    files = {
        file.relative_to(PACKAGE.parent).as_posix(): file.read_bytes()
        for file in sorted(PACKAGE.rglob("*"))
        if file.is_file() and "__pycache__" not in file.parts
    }
    directory = f"raftkv-{__version__}.dist-info"
    files |= {f"{directory}/{name}": text.encode() for name, text in _metadata().items()}
    record = StringIO()
    rows = [(name, _hash(content), len(content)) for name, content in files.items()]
    csv.writer(record).writerows([*rows, (f"{directory}/RECORD", "", "")])
    return zip_archive(files | {f"{directory}/RECORD": record.getvalue().encode()})


def zip_archive(files: Mapping[str, bytes], executables: Collection[str] = ()) -> bytes:
    """Return a zip archive. It has no dates, so the same files give the same bytes."""
    data = BytesIO()
    with ZipFile(data, "w") as archive:
        for name, content in files.items():
            member = ZipInfo(name)
            member.create_system = 3  # Unix, so that the mode counts
            member.external_attr = (0o100755 if name in executables else 0o100644) << 16
            archive.writestr(member, content, ZIP_DEFLATED)
    return data.getvalue()


def _metadata() -> dict[str, str]:
    """Return the files that describe the wheel, from those of the installation."""
    # A build leaves an egg-info in a checkout, which has other files.
    installed = next((one for one in distributions(name="raftkv") if one.read_text("METADATA")), None)
    if installed is None:
        raise ConfigError("raftkv is not installed, so it has no package metadata; run pip install first")
    names = ("METADATA", "entry_points.txt", "licenses/LICENSE")
    texts = {name: text for name in names if (text := installed.read_text(name))}
    # An editable installation keeps the version that it was installed with.
    texts["METADATA"] = re.sub(r"(?m)^Version: .*", f"Version: {__version__}", texts["METADATA"], count=1)
    return texts | {"WHEEL": _ABOUT_THE_WHEEL}


def _hash(content: bytes) -> str:
    return "sha256=" + urlsafe_b64encode(sha256(content).digest()).decode().rstrip("=")
