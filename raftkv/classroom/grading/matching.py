"""Matches the owners of submissions to the students on a roster. An ambiguous match is never guessed."""

import re
import unicodedata
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from difflib import get_close_matches
from enum import IntEnum
from typing import NamedTuple

from raftkv.classroom.grading.roster_file import KEYS, PARTICIPANT, Row, folded, words
from raftkv.classroom.grading.submissions import Owner, listed
from raftkv.classroom.grading.uploads import Parts

UMLAUTS = str.maketrans({"ä": "ae", "ö": "oe", "ü": "ue", "å": "aa", "ø": "oe"})

STROKES = str.maketrans("øłđ\u0131", "oldi")
"""Letters that Unicode does not split into a plain letter and an accent."""

MAX_WORDS = 10
"""A family name that starts after more words than this is not found when it comes first."""

NO_MATCH = "no login, id, e-mail address or name on the roster matches it"


class By(IntEnum):
    """The evidence for a match, the strongest first."""

    ID = 0
    KEY = 1
    NAME = 2


class Match(NamedTuple):
    """The candidate students for an owner. If there is a ``problem``, the submission is not graded."""

    rows: Sequence[Row]
    by: By
    problem: str = ""


class RosterIndex:
    """Index of a roster by id, by the other identifying fields, and by name."""

    def __init__(self, rows: Sequence[Row]) -> None:
        self._rows = {row.id: row for row in rows}
        self._index = defaultdict[tuple[str, str], list[Row]](list)
        self._systems = {system for row in rows for system in ("canvas", "moodle") if system in row.fields}
        for row in rows:
            for entry in set(_entries(row)):
                self._index[entry].append(row)

    def has(self, name: str) -> bool:
        """Return whether a directory name matches any student."""
        return bool(self.find(name))

    def find(self, name: str) -> Sequence[Row]:
        """Return the students who have this id, or else this login or the like, or else this name."""
        return self._by_name(name).rows

    def id_of(self, name: str, email: str, number: str) -> str:
        """Return the id of the one student whom an address or a student number identifies, or ""."""

        def having(key: str) -> list[Row]:
            return self._index.get(("key", _key(key)), [])

        # A login or a Canvas id may equal these by chance, so then the name must fit too.
        by_number = [row for row in having(number) if _key(row.fields.get("number", "")) == _key(number)]
        by_login = [
            row for key in (email.partition("@")[0], number) for row in having(key) if _fits(row, name)
        ]
        candidates = {row.id for row in having(email) or by_number or by_login}
        return candidates.pop() if len(candidates) == 1 else ""

    def same_as(self, other: Row) -> Sequence[Row]:
        """Return the rows that may be the student of another roster. A name counts only if no key differs."""
        keys = {field: _key(other.fields[field]) for field in KEYS if field in other.fields}
        for field, key in keys.items():
            having = self._index.get(("key", key), [])
            if rows := [row for row in having if _key(row.fields.get(field, "")) == key]:
                return rows
        similar = self.find(other.id) or self.find(other.name)
        return [row for row in similar if keys.keys().isdisjoint(row.fields)]

    def match(self, owners: Iterable[Owner]) -> dict[Owner, Match]:
        """Match all owners. Of several that point to one student, only the single best is accepted."""
        matches = {owner: self._match(owner) for owner in owners}
        rivals = defaultdict[tuple[str, Parts], list[Owner]](list)  # by student, and by parent directory
        for owner, match in matches.items():
            if not match.problem:
                rivals[match.rows[0].id, owner.parent].append(owner)
        for (student, _), group in rivals.items():
            for owner in group:
                match = matches[owner]
                # A lower ``by`` is stronger evidence.
                as_good = [rival.path for rival in group if rival != owner and matches[rival].by <= match.by]
                if as_good:
                    problem = f"it matches {student}, but so does {listed(as_good)}; merge or rename them"
                    matches[owner] = match._replace(problem=problem)

        # An owner without a match may be a misspelling of a student without a submission. Suggest that one.
        absent = self._rows.keys() - {student for student, _ in rivals}
        for owner in [owner for owner, match in matches.items() if match.problem == NO_MATCH]:
            for close in get_close_matches(owner.name.casefold(), absent, n=1, cutoff=0.75):
                matches[owner] = Match([], By.NAME, f"{NO_MATCH} (the closest is {close})")
        return matches

    def _match(self, owner: Owner) -> Match:
        """Match one owner. The result has a problem unless exactly one student fits."""
        match = self._by_download(owner) if owner.system else self._by_name(owner.name)
        if match.problem or len(match.rows) == 1:
            return match
        if match.rows:
            students = listed([f"{row.id} (line {row.line})" for row in match.rows])
            return match._replace(problem=f"it matches several students on the roster: {students}")
        return match._replace(problem=NO_MATCH)

    def _by_name(self, name: str) -> Match:
        """Match a directory's name to a student's id, or else to a login or the like, or else to a name."""
        if name in self._rows:
            return Match([self._rows[name]], By.ID)
        if rows := self._index.get(("key", _key(name))):
            return Match(rows, By.KEY)
        return Match(self._named(name), By.NAME)

    def _named(self, name: str) -> list[Row]:
        found = {row.id: row for form in sorted(_forms(name)) for row in self._index.get(("name", form), ())}
        return sorted(found.values(), key=lambda row: row.line)

    def _by_download(self, owner: Owner) -> Match:
        """Match an owner from a bulk download of Canvas or Moodle: by the id in its file name, or by name."""
        if rows := self._index.get(("download", owner.label)):
            return Match(rows, By.ID)
        # The rows with this Canvas or Moodle id. If the roster has Canvas ids, they alone decide.
        numbered = self._index.get((owner.system, _key(owner.id)), [])
        if owner.system == "canvas" and "canvas" in self._systems:  # user ids hold across a whole site
            problem = "" if numbered else f"the Canvas id {owner.id} is not on the roster"
            return Match(numbered, By.ID, problem)
        if owner.system == "canvas":
            numbered = self._index.get(("key", _key(owner.id)), [])
        # Any other number may be equal by chance, as that of a group or of another assignment.
        if rows := [row for row in numbered if _fits(row, owner.name)]:
            return Match(rows, By.ID)
        if rows := self._named(owner.name):
            return Match(rows, By.NAME)
        # Some sites put the login or the student number beside the name.
        parts = owner.name.split("_")
        found = {row.id: row for part in parts for row in self._index.get(("key", _key(part)), [])}
        return Match(list(found.values()), By.KEY)


def _entries(row: Row) -> Iterator[tuple[str, str]]:
    """Yield the keys under which the index lists a student, each as its kind and its normalized text."""
    for value in (row.fields[field] for field in KEYS if field in row.fields):
        local_part, _, _domain = value.partition("@")
        yield "key", _key(value)
        yield "key", _key(local_part)
    for system in ("canvas", "moodle"):
        if system in row.fields:
            yield system, _key(row.fields[system])
    if "_assignsubmission_" in row.id:  # the roster lists Moodle's directories
        yield "download", row.id.partition("_assignsubmission_")[0]
    yield from (("name", form) for name in (row.name, row.id) for form in _forms(name))


def _key(text: str) -> str:
    """Return an identifier without letter case, and a number without the zeros that Excel drops or adds."""
    if number := re.fullmatch(r"(\d+)(?:[.,]0+)?", text):
        return "".join(str(int(digit)) for digit in number[1]).lstrip("0") or "0"  # they may be of any script
    return unicodedata.normalize("NFC", text.strip()).casefold()


def _forms(name: str) -> set[str]:
    """Return the spellings of a name without spaces, with its words in each rotation.

    The family name may come first or last, so "Eva Böll" gives evaboll, bolleva, evaboell and boelleva.
    """
    lower = unicodedata.normalize("NFC", name).casefold()
    spellings = words(lower.translate(STROKES)), words(lower.translate(UMLAUTS))
    return {
        "".join(parts[start:] + parts[:start])
        for parts in spellings
        for start in range(min(len(parts), MAX_WORDS))
    }


def is_same_name(one: str, other: str) -> bool:
    """Return whether two names differ only in their spelling, or in where the family name stands."""
    return not _forms(one).isdisjoint(_forms(other))


def _fits(row: Row, name: str) -> bool:
    """Return whether a name in a download is consistent with a student's name."""
    is_anonymous = not row.name or bool(PARTICIPANT.fullmatch(name))
    return is_anonymous or all(word in folded(name) for word in words(row.name))
