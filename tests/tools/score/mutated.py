"""``python -m tests.tools.score.mutated SECONDS PATH WORD...``: run raftkv with one file replaced.

The replacement is read from standard input. The kernel ends the process after SECONDS of CPU time.
"""

import resource
import sys
from importlib.machinery import SourceFileLoader

MAX_MEMORY_BYTES = 4 << 30


def main(seconds, path, *words):
    source, get_code = sys.stdin.read(), SourceFileLoader.get_code

    def mutated_code(loader, name):
        if loader.path.endswith(path):
            return compile(source, loader.path, "exec")
        return get_code(loader, name)

    SourceFileLoader.get_code = mutated_code
    resource.setrlimit(resource.RLIMIT_CPU, (int(seconds), int(seconds)))
    resource.setrlimit(resource.RLIMIT_AS, (MAX_MEMORY_BYTES, MAX_MEMORY_BYTES))
    sys.stdout.reconfigure(line_buffering=True)

    from raftkv.cli.main import main as raftkv

    return raftkv(words)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
