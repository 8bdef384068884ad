"""Exercise 0: questions about a recorded run. The trace is the docstring of the student's file."""

import re
import unicodedata
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

from raftkv.classroom.answer import Answer, loaded_source
from raftkv.classroom.card import Card
from raftkv.classroom.claims import WRITTEN, Claim
from raftkv.classroom.exercise import Effort, Exercise, Submission
from raftkv.classroom.exercises.ex00_tape.boxed import Witness
from raftkv.classroom.script import Failure, Found

TRACE = tuple(
    re.findall(r"^ *\d+  (.+)$", Path(__file__).with_name("stub.py").read_text(encoding="utf-8"), re.M)
)
"""The lines of the trace."""


class Question(NamedTuple):
    """A question about the trace. The claim is named after the variable that holds the student's answer.

    ``look`` maps each word that can be wrongly included or omitted to the trace line (counted from 1) that
    decides it, and a hint.
    """

    claim: Claim
    answer: str
    look: Mapping[str, tuple[int, str]]


QUESTIONS = (
    Question(
        Claim("led_term_3", "§3.4", "A leader needs the votes of a majority, so a term may have no leader."),
        "nobody",
        {
            "n1": (7, "That is term 2. Does n1 get any vote in a later term?"),
            "n2": (24, "In which term does n2 start its election?"),
            "n3": (22, "n3 has only its own vote. How many of the three does it need?"),
            "nobody": (22, "Which other server could have voted for n3?"),
        },
    ),
    Question(
        Claim("led_term_4", "§3.4", "A candidate wins once a majority, including itself, has voted for it."),
        "n2",
        {
            "n1": (17, "n1 still acts as leader, but of which term? It never sees a higher one."),
            "n2": (28, "Which votes does n2 have now?"),
            "n3": (27, "n3 grants its vote. To which candidate?"),
            "nobody": (28, "Two of the three servers have voted for the same candidate."),
        },
    ),
    Question(
        Claim("committed", "§3.5", "An entry of the leader's own term is committed once a majority has it."),
        "a c",
        {
            "a": (16, "A server applies only committed entries."),
            "b": (18, "n1 is partitioned at this point. How many disks store b?"),
            "c": (40, "Both n2 and n3 have c on disk. What was lost: the entry, or only the reply?"),
            "d": (42, "This message did not arrive. How many disks store d?"),
        },
    ),
    Question(
        Claim(
            "may_vanish", "§3.6", "An entry that is not on a majority may be overwritten by a later leader."
        ),
        "b d",
        {
            "a": (33, "Which servers have a now? Is there a majority in which none has it?"),
            "b": (18, "Only n1 has b, and a later leader exists. What did it write at that index?"),
            "c": (38, "This arrived, so n2 and n3 have c. Is there a majority in which none has it?"),
            "d": (42, "Suppose that n2 crashes now and the others elect a leader. Does it have d?"),
        },
    ),
    Question(
        Claim(
            "can_lead_next",
            "§3.6.1",
            "A server votes only for a candidate whose log is at least as up-to-date as its own.",
        ),
        "n2 n3",
        {
            "n1": (
                18,
                "n1's log ends with b, of term 2. How do the other logs end? Would n2 or n3 vote for n1?",
            ),
            "n2": (
                41,
                "Does any log end with a later term than n2's, or with the same term and more entries?",
            ),
            "n3": (38, "n3's log ends with c, of term 4, and n1's with b, of term 2. Would n1 vote for n3?"),
        },
    ),
)

NOBODY = re.compile(r"\b(?:no[\s-]?(?:body|one)|no (?:leader|server|node|member)s?|none|nothing|null)\b")
"""Matches the usual ways to say that a list is empty."""

FILLERS = frozenset(
    {"and", "or", "both", "either", "also", "plus", "as", "well", "only", "just"}
    | {"the", "it", "there", "of", "them", "in", "this", "that", "now", "next", "still"}
    | {"is", "are", "was", "were", "be", "became", "had", "can", "could", "may", "might"}
    | {"term", "led", "lead", "leader", "win", "won", "elected", "election"}
    | {"server", "servers", "node", "nodes", "member", "members", "entry", "entries", "write", "writes"}
)
"""Words that add nothing to a list of names."""


def names_in(answer: str) -> list[str]:
    """Return the names in an answer as people type it: ``N2 and N3``, ``server 2``, ``a,c``, ``No one.``."""
    text = unicodedata.normalize("NFKC", answer).casefold()
    text = re.sub(r"\bterm \d+", "", text)  # so that its number is not taken for a server
    text = NOBODY.sub("nobody", text)
    text = re.sub(r"(?:\b(?:server|node|member)s?\s*|(?<![a-z])n\s?)(\d+)", r" n\1 ", text)  # "node 2" is n2
    names = []
    for word in re.findall(r"[^\W_]+", text):
        if re.fullmatch("[a-d]+", word) and len(set(word)) == len(word):  # "ac" is the entries a and c
            names += list(word)
        elif word not in FILLERS:
            names.append(f"n{word}" if word in ("1", "2", "3") else word)
    return names


def check(answer: Answer, effort: Effort) -> Card | None:
    """Return a report for the first wrong answer, or None."""
    return _first_wrong(Witness(answer), answer.path.name, loaded_source(answer.path))


def examine(submission: Submission) -> Found | None:
    """Grade a sandboxed file. The questions are about the trace in the stub, so no test is hidden."""
    card = _first_wrong(submission.ask, submission.file, submission.source)
    return None if card is None else Found(Failure(card.claim, card.detail, card.place, ()))


def _first_wrong(ask: Callable[[str], object], file: str, source: str) -> Card | None:
    """Return the report for the first wrong answer, or None. ``ask`` looks up an answer by its name."""
    for question in QUESTIONS:
        name = question.claim.name
        if card := _check_answer(question, ask(name), _place(name, file, source)):
            return card
    return None


def _check_answer(question: Question, given: object, place: str) -> Card | None:
    """Check one answer. Report the first word that is wrongly included, or else the first that is missing."""
    name = question.claim.name
    if given is None:
        return Card(WRITTEN, f"{name} is not answered yet.", place)
    if not isinstance(given, str):
        return Card(question.claim, f"{name} is not a string; put the answer in quotes.", place)
    words, right = names_in(given), question.answer.split()
    if not words:
        return Card(WRITTEN, f"{name} is not answered yet.", place)
    wrong = [word for word in words if word not in right] + [word for word in right if word not in words]
    if not wrong:
        return None
    # ``look`` has, for each possible word, the line of the trace to look at and a hint.
    if wrong[0] not in question.look:
        known = ", ".join(question.look)
        return Card(question.claim, f"{wrong[0]:.40} is not a possible answer; choose from: {known}.", place)
    line, thought = question.look[wrong[0]]
    fault = "incomplete" if wrong[0] in right else "wrong"
    seen = f'"{given:.40}" is {fault}. Line {line} of the trace says "{TRACE[line - 1]}".'
    return Card(question.claim, f"{seen} {thought}", place)


def _place(name: str, file: str, source: str) -> str:
    """Return the location at which the student's file assigns an answer."""
    lines = source.splitlines()
    found = [number for number, line in enumerate(lines, 1) if re.match(rf"{name}\b[^=]*=", line)]
    return f"{file}:{found[-1]} {name}" if found else file


EXERCISE = Exercise(
    "Read a trace",
    seam="five answers, no code",
    minutes=20,
    check=check,
    claims=tuple(question.claim for question in QUESTIONS),
    examine=examine,
)
