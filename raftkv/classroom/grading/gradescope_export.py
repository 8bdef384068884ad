"""Gradescope's *Export Submissions*: directories ``submission_N``, and a YAML file with their submitters."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

lazy import yaml

from raftkv.classroom.grading.matching import RosterIndex
from raftkv.classroom.grading.roster_file import Row, rows_from
from raftkv.classroom.grading.uploads import GRADESCOPE_METADATA, Upload
from raftkv.errors import ConfigError


class Submitter(NamedTuple):
    """A student as Gradescope knows them. ``number`` is the student id, which may be empty."""

    name: str
    email: str
    number: str


class Export(NamedTuple):
    """The uploads beside the metadata, and the submitters by directory."""

    uploads: Sequence[Upload]
    submitters: Mapping[str, Sequence[Submitter]]

    def roster(self) -> list[Row]:
        """Return the submitters as a roster. Raises ConfigError."""
        everyone = sorted({one for group in self.submitters.values() for one in group})
        try:
            return rows_from(["name", "email", "student id"], everyone)
        except ValueError as error:
            raise ConfigError(f"{GRADESCOPE_METADATA}: {error}; pass a --roster") from None

    def directories(self, rows: Sequence[Row]) -> dict[str, list[str]]:
        """Return the submitters of each directory: by their ids on the roster, or else by their names."""
        index = RosterIndex(rows)
        return {
            directory: [index.id_of(*one) or one.name or one.email or directory for one in group]
            for directory, group in self.submitters.items()
        }

    def filed_by_student(self, directories: Mapping[str, Sequence[str]]) -> Iterator[Upload]:
        """Yield the uploads as if each submitter had a directory. A group's files go into each of theirs."""
        missing = directories.keys() - {one.parts[0] for one in self.uploads}
        lost = [Upload((name, name), problem="it is missing from the export") for name in sorted(missing)]
        for upload in (*self.uploads, *lost):
            top, *below = upload.parts
            yield from (upload._replace(parts=(name, *below)) for name in directories.get(top) or [top])


def read_export(uploads: Sequence[Upload]) -> Export | None:
    """Return the export that these uploads are, or None. Raises ConfigError if its metadata is damaged.

    The metadata must lie beside all the rest, so that no student can hand in their own.
    """
    files = [upload for upload in uploads if not upload.is_directory]
    found = (upload for upload in files if upload.parts[-1] == GRADESCOPE_METADATA)
    if (metadata := min(found, key=lambda upload: len(upload.parts), default=None)) is None:
        return None
    depth = len(metadata.parts) - 1
    if any(upload.parts[:depth] != metadata.parts[:depth] for upload in files):
        return None
    beside = [
        one._replace(parts=one.parts[depth:]) for one in uploads if one.parts[depth:] and one != metadata
    ]
    return Export(beside, _submitters(metadata))


def _submitters(metadata: Upload) -> dict[str, list[Submitter]]:
    advice = "export the submissions from Gradescope again"
    if metadata.problem:
        raise ConfigError(f"{metadata.path}: {metadata.problem}; {advice}")
    # Gradescope may write YAML's mark for the end of a document, and then continue the same document.
    text = re.sub(r"(?m)^\.\.\.[ \r]*$", "", metadata.source)
    try:
        # This loader gives only strings, so it takes Ruby's tags, and keeps the zeros of a student id.
        documents = list(yaml.load_all(text, yaml.BaseLoader))
    except (yaml.YAMLError, RecursionError) as error:
        raise ConfigError(f"{metadata.path} is damaged: {' '.join(str(error).split())}; {advice}") from None
    try:
        submitters = {
            directory: [
                Submitter(*(one.get(key, "").strip() for key in (":name", ":email", ":sid")))
                for one in submission[":submitters"]
            ]
            for document in filter(None, documents)
            for directory, submission in document.items()
        }
    except AttributeError, KeyError, TypeError:
        submitters = {}
    if not submitters:
        raise ConfigError(f"{metadata.path} does not list each submission's submitters; {advice}")
    return submitters
