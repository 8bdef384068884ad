"""The checklist in ``lines.toml`` agrees with the cases."""

from tests.differential import lines

LEAST_SHARE = 0.9


def test_cases_refer_only_to_listed_lines() -> None:
    assert lines.proved() - set(lines.listed()) == set()


def test_each_line_has_a_case_or_an_excuse() -> None:
    proved, excused = lines.proved(), lines.excused()
    assert set(lines.listed()) - proved == set(excused)
    assert all(excused.values())


def test_nearly_all_lines_have_a_case() -> None:
    listed = lines.listed()
    assert len(lines.proved()) >= LEAST_SHARE * len(listed)
