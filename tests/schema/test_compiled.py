"""Functions made from text: the names of a message go in, nothing that a message holds."""

import pytest

from raftkv.schema.codegen import make_function


def test_a_made_function_has_its_name_and_knows_what_it_was_given() -> None:
    double = make_function("double", "number", ["result = number * factor", "return result"], {"factor": 2})
    assert (double.__name__, double(21)) == ("double", 42)


def test_an_error_in_one_names_it() -> None:
    broken = make_function("broken", "value", ["return value.nothing"], {})
    with pytest.raises(AttributeError) as caught:
        broken(1)
    assert caught.traceback[-1].path == "<broken>" or "broken" in str(caught.traceback[-1])
