"""The modules that are always there for an answer, besides its exercise's package.

The course's site keeps them in the browser's Python, and the grader's sandbox loads them beforehand. The
sandbox loads other libraries on demand, but no other part of raftkv.
"""

ALLOWED_MODULES = (
    *("__future__", "abc", "array", "ast", "atexit", "binascii", "bisect", "builtins", "codecs"),
    *("collections", "collections.abc", "contextlib", "copy", "copyreg", "dataclasses", "datetime"),
    *("decimal", "difflib", "dis", "enum", "errno", "fnmatch", "fractions", "functools", "glob", "heapq"),
    *("inspect", "io", "itertools", "json", "json.decoder", "json.encoder", "keyword", "logging", "math"),
    *("msgpack", "numbers", "operator"),
    *("os", "os.path", "pathlib", "pdb", "pickle", "pprint", "queue", "random", "re", "reprlib", "shutil"),
    *("signal", "statistics", "string", "struct", "subprocess", "sys", "tempfile", "textwrap", "threading"),
    *("time", "traceback", "types", "typing"),
    "unicodedata",  # the compiler imports it for names that are not ASCII
    *("warnings", "weakref", "zlib"),
    *("raftkv.errors", "raftkv.lab.invariants.ledger", "raftkv.lab.invariants.rules", "raftkv.raft"),
    *("raftkv.raft.contract", "raftkv.raft.core", "raftkv.raft.log", "raftkv.raft.membership"),
    *("raftkv.raft.messages", "raftkv.raft.progress", "raftkv.raft.quorum", "raftkv.raft.reads"),
    *("raftkv.raft.ready", "raftkv.raft.types", "raftkv.trace"),
)
