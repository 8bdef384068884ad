"""Verifies each sentence of an isolation anomaly against the history, with none of the checker's code."""

import re
from itertools import pairwise, product

from raftkv.lab.checkers import Outcome

T, V, KEY = r"(T\d+)", r"(\d+)", r"(\w+)"
RESULT, VERB = r"(\[[. \d]*\]|\d+|unwritten)", "(?:append|write)"
USE = rf"{T} (read|wrote) {V}"


def elements(value):
    """Return the result of a read as a tuple, also that of a register."""
    return value if isinstance(value, tuple) else () if value is None else (value,)


def parsed(result):
    return tuple(map(int, re.findall(r"\d+", result)))


def writes(operation, key):
    return [value for name, on, value in operation.input[1] if name != "r" and str(on) == key]


def reads(operation, key):
    return [elements(value) for name, on, value in operation.output or () if name == "r" and str(on) == key]


def has_read(operation, key, result):
    """A long list is shown by its end."""
    shown = parsed(result)
    return any((one[-len(shown) :] if "..." in result else one) == shown for one in reads(operation, key))


def has_observed(reader, writer):
    steps = (step for step in writer.input[1] if step[0] != "r")
    return any(value in one for _, key, value in steps for one in reads(reader, str(key)))


def has_returned_before(one, other):
    return one.outcome is Outcome.OK and one.returned < other.call


class Explained:
    """An anomaly's text. ``listed`` has its transactions by label. ``verify`` raises AssertionError."""

    def __init__(self, anomaly, history):
        self.history, self.listed, self.lines = history, {}, []
        self.assumed, self.cases, self.arrows = [], [], []
        for line in anomaly.text.splitlines():
            if match := re.fullmatch(rf"{T} is process (\d+): .*; called at ([^,]+), .*", line):
                [self.listed[match[1]]] = (
                    one for one in history if (str(one.process), str(round(one.call, 6))) == match.group(2, 3)
                )
            else:
                self.lines.append(line)

    def verify(self):
        for line in self.lines:
            assert self._is_true(line), line
        assert not self.arrows, "an arrow has no reason"
        if self.cases and not any(line.endswith(" more cases") for line in self.lines):
            self._verify_that_the_cases_cover_all_orders()

    def alone(self):
        """Return the listed transactions, without what they read of the others' writes."""
        listed = list(self.listed.values())

        def known(key, value):
            return any(value in writes(one, str(key)) for one in listed)

        def steps(operation):
            for name, key, value in operation.output:
                if name == "r" and isinstance(value, tuple):
                    yield name, key, tuple(one for one in value if known(key, one))
                elif name != "r" or value is None or known(key, value):
                    yield name, key, value

        return [one._replace(output=tuple(steps(one))) if one.output else one for one in listed]

    def _verify_that_the_cases_cover_all_orders(self):
        pairs = list({(key, *sorted(pair)) for case in self.cases for key, *pair in case})
        for flips in product((False, True), repeat=len(pairs)) if len(pairs) < 12 else ():
            order = {
                (key, b, a) if flip else (key, a, b) for (key, a, b), flip in zip(pairs, flips, strict=True)
            }
            assert any(order.issuperset(case) for case in self.cases), order

    def _match(self, pattern, text):
        """Return the groups of a match, with the transaction for each label, or None."""
        match = re.fullmatch(pattern, text)
        return match and [self.listed.get(group, group) for group in match.groups()]

    def _is_true(self, line):
        if match := re.fullmatch(r"if (.*): (T[-T>\d ]+)", line):
            assert not self.arrows, "an arrow has no reason"
            self.assumed = [
                (key, a, b) for a, key, b in re.findall(rf"{T}'s {VERB} to {KEY} precedes {T}'s", match[1])
            ]
            self.cases.append(self.assumed)
            self.arrows = list(pairwise(match[2].split(" -> ")))
            return all(writes(self.listed[one], key) for key, *pair in self.assumed for one in pair)
        if match := re.fullmatch(rf"  {T} -> {T}: (.*)", line):
            return self.arrows.pop(0) == match.group(1, 2) == self._edge(match[3])
        if match := re.fullmatch(r"so each must come before the next: (.*)", line):
            edges, self.arrows = self.arrows, []
            return edges == list(pairwise(match[1].split(" -> ")))
        if re.fullmatch(r"every order of the writes .*|and [\d,]+ more cases|snapshots allow .*", line):
            return True
        if (verdict := self._is_true_of_reads(line)) is not None:
            return verdict
        self.arrows.append(self._edge(line))
        return True

    def _is_true_of_reads(self, line):
        """Judge a sentence that is no edge of a cycle. Return None for any other."""
        observed = (
            rf"{T} observed {T}'s {VERB} of {V} to {KEY}, (but T\d+ failed|so it took effect|but not its .*)"
        )
        if found := self._match(observed, line):
            reader, writer, value, key, rest = found
            seen = [
                one for one in reads(reader, key) if int(value) in one and int(value) in writes(writer, key)
            ]
            if rest.startswith("but not"):
                [final] = parsed(rest)
                return final == writes(writer, key)[-1] and any(final not in one for one in seen)
            return bool(seen) and (writer.outcome is Outcome.FAIL) == rest.endswith("failed")
        if found := self._match(rf"{T} observed {V} in {KEY}, which no transaction \w+", line):
            reader, value, key = found
            is_written = any(int(value) in writes(one, key) for one in self.history)
            return not is_written and any(int(value) in one for one in reads(reader, key))
        if found := self._match(rf"{T} and {T} both read {KEY} as {RESULT}, and both changed it", line):
            *both, key, result = found
            return both[0] != both[1] and all(has_read(one, key, result) and writes(one, key) for one in both)
        if found := self._match(rf"{T} read {KEY} as {RESULT}, but by its own steps it had to be (.*)", line):
            return self._contradicts_itself(*found)
        if found := self._match(rf"{T} read its own {VERB} of {V} to {KEY} before making it", line):
            one, value, key = found
            steps = [(name, held) for name, on, held in one.output if str(on) == key]
            made = next(at for at, (name, held) in enumerate(steps) if name != "r" and held == int(value))
            return any(name == "r" and int(value) in elements(held) for name, held in steps[:made])
        return self._is_true_of_lists(line)

    def _is_true_of_lists(self, line):
        if found := self._match(rf"{T} read {V} twice in {KEY}: {RESULT}", line):
            one, value, key, result = found
            return has_read(one, key, result) and any(read.count(int(value)) > 1 for read in reads(one, key))
        if found := self._match(rf"{T} read {KEY} as {RESULT}, {T} as {RESULT}: neither is a prefix.*", line):
            one, key, first, other, second = found
            differ = "..." in first + second or any(
                a != b for a, b in zip(parsed(first), parsed(second), strict=False)
            )
            return differ and has_read(one, key, first) and has_read(other, key, second)
        if found := self._match(rf"{T} appended {V} to {KEY} before {V}, but {T} read {RESULT}", line):
            writer, first, key, second, reader, result = found
            own, first, second = writes(writer, key), int(first), int(second)
            is_wrong = any(
                second in one and first not in one[: one.index(second)] for one in reads(reader, key)
            )
            return own.index(first) < own.index(second) and has_read(reader, key, result) and is_wrong
        return None

    def _contradicts_itself(self, operation, key, result, wanted):
        known, own = None, ()
        for name, _, value in (step for step in operation.output if str(step[1]) == key):
            if name != "r":
                own = (*own, value) if name == "append" else (value,)
                known = None if known is None else (*known, value) if name == "append" else (value,)
                continue
            expected, got = own if known is None else known, elements(value)
            is_wrong = got[len(got) - len(own) :] != own if known is None else got != known
            if is_wrong and (got[-8:], expected[-8:]) == (parsed(result), parsed(wanted)):
                return True
            known = got
        return False

    def _edge(self, text):
        """Verify the reason for an edge, and return the labels of its source and target."""
        if match := re.fullmatch(rf"{T}'s {VERB} of {V} to {KEY} followed {T}'s {VERB} of {V}(.*)", text):
            target, after, key, source, before, ground = match.groups()
            self._verify_order(key, (source, int(before)), (target, int(after)), ground)
        elif match := re.fullmatch(rf"{T} observed {T}'s {VERB} of {V} to {KEY}", text):
            target, source, value, key = match.groups()
            assert int(value) in writes(self.listed[source], key), text
            assert any(int(value) in one for one in reads(self.listed[target], key)), text
        elif match := re.fullmatch(rf"{T} did not observe {T}'s ({VERB}) of {V} to {KEY}(.*)", text):
            source, target, verb, after, key, rest = match.groups()
            seen = reads(self.listed[source], key)
            assert int(after) in writes(self.listed[target], key), text
            if rest:
                writer, before, ground = re.fullmatch(
                    rf", which followed {T}'s write of {V}(.*)", rest
                ).groups()
                assert (int(before),) in seen, text
                self._verify_order(key, (writer, int(before)), (target, int(after)), ground)
            else:
                assert any(int(after) not in one for one in seen) if verb == "append" else () in seen, text
        else:
            match = re.fullmatch(
                rf"(?:process (\d+) did )?{T} (?:had returned )?before {T}(?: was called)?", text
            )
            process, source, target = match.groups()
            one, other = self.listed[source], self.listed[target]
            assert has_returned_before(one, other), text
            assert process is None or one.process == other.process == int(process), text
        return source, target

    def _verify_order(self, key, earlier, later, ground):
        """Verify why one write of a key precedes another. Each is the writer's label and the value."""
        (source, before), (target, after) = earlier, later
        ground = ground.removesuffix("; only this order could explain that stale read")
        assert before in writes(self.listed[source], key) and after in writes(self.listed[target], key), (
            ground
        )
        if ground == ", as assumed":
            assert (key, source, target) in self.assumed
        elif found := self._match(rf"(:|, or was lost:) {T} read (\[.*\])", ground):
            kind, reader, result = found
            assert has_read(reader, key, result), ground
            lists = [one for one in reads(reader, key) if before in one]
            assert any(
                after in one[one.index(before) :] if kind == ":" else after not in one for one in lists
            )
        elif found := self._match(rf": {T} read {before} and then wrote {after}", ground):
            assert (before,) in reads(found[0], key) and after in writes(found[0], key), ground
        else:
            links = "( and had returned before|, and then on the same process|, and)"
            one, did, first, link, other, does, second, read_from = self._match(
                rf": {USE}{links} {USE}(?: and also observed a write of {T})?", ground
            )
            assert (int(first), int(second)) == (before, after), ground
            for who, verb, value in ((one, did, before), (other, does, after)):
                assert value in writes(who, key) if verb == "wrote" else (value,) in reads(who, key), ground
            if link == ", and":
                assert read_from == one and has_observed(other, one), ground
            else:
                assert has_returned_before(one, other) and (
                    "process" not in link or one.process == other.process
                )
