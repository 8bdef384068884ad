"""The modules that every answer may import, besides its exercise's package.

The grader's sandbox blocks imports, so it loads these beforehand. Others work there only if the grader
happens to need them. docs/course/student.md repeats the list, and a test compares the two.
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
