"""Generated codec functions, and their source in tracebacks and debuggers."""

import inspect
import io
import linecache
import pdb
import traceback

import pytest

from raftkv.schema import json_encode, packed, protobuf, size
from raftkv.schema.codegen import make_function
from raftkv.schema.kv import PutRequest

GENERATORS = (json_encode.encoder_of, protobuf.encoder_of, packed.packer_of, size.sizer_of)


def test_generated_function_has_its_name_and_namespace() -> None:
    double = make_function("double", "number", ["result = number * factor", "return result"], {"factor": 2})
    assert (double.__name__, double(21)) == ("double", 42)


@pytest.mark.parametrize("generate", GENERATORS)
def test_traceback_shows_the_generated_line(generate) -> None:
    function = generate(PutRequest)
    with pytest.raises(AttributeError) as caught:
        function(object())
    frame = traceback.extract_tb(caught.tb)[-1]  # calls linecache.checkcache, which must keep the source
    assert frame.name.endswith("_PutRequest")
    assert "message." in frame.line


def test_functions_with_the_same_name_keep_their_own_source() -> None:
    as_json, as_protobuf = json_encode.encoder_of(PutRequest), protobuf.encoder_of(PutRequest)
    assert as_json.__name__ == as_protobuf.__name__
    linecache.checkcache()
    assert "base64(" in inspect.getsource(as_json)
    assert "varint(" in inspect.getsource(as_protobuf)


def test_pdb_lists_the_generated_source() -> None:
    double = make_function("double", "number", ["result = number * 2", "return result"], {})
    output = io.StringIO()
    debugger = pdb.Pdb(stdin=io.StringIO("list\ncontinue\n"), stdout=output, nosigint=True, readrc=False)
    assert debugger.runcall(double, 21) == 42
    assert "return result" in output.getvalue()
