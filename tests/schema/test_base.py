"""Message classes behave as dataclasses, whichever of their methods is used first."""

import dataclasses
import inspect
import typing

import pytest

from raftkv.schema.base import Kind, bytes_, message_class, repeated
from raftkv.schema.kv import RequestOp, TxnRequest


@pytest.fixture
def pair() -> type:
    @message_class
    class Pair:
        """A message that nothing has used yet."""

        key: bytes = bytes_(1)
        numbers: list[int] = repeated(2, Kind.INT64)

    return Pair


def test_methods_are_compiled_at_first_use(pair: type) -> None:
    assert not inspect.isfunction(vars(pair)["__init__"])
    assert pair(b"k") == pair(key=b"k", numbers=[]) != pair(b"k", [1])
    assert all(inspect.isfunction(vars(pair)[name]) for name in ("__init__", "__eq__", "__repr__"))
    assert repr(dataclasses.replace(pair(), numbers=[1])).endswith("Pair(key=b'', numbers=[1])")


def test_signature_before_the_first_instance(pair: type) -> None:
    assert list(inspect.signature(pair).parameters) == ["key", "numbers"]


def test_annotations_of_init_are_resolved_in_the_module_of_the_class() -> None:
    assert typing.get_type_hints(RequestOp.__init__)["request_txn"] == TxnRequest | None


def test_instance_that_was_unpickled_needs_no_init(pair: type) -> None:
    one, other = object.__new__(pair), object.__new__(pair)
    one.key, one.numbers = other.key, other.numbers = b"k", []
    assert one == other
    assert not hasattr(one, "__dict__")
    with pytest.raises(TypeError, match="unhashable"):
        hash(one)
