"""A correct node of which one field is garbled: ``python garbled_node.py TYPE PATH JSON SKIPPED``.

After SKIPPED messages of that TYPE, the field at the dotted PATH has the value JSON in every further one.
"""

import json
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).parent))
import figure2_node


class Garbler:
    def __init__(self, kind, path, value, skipped):
        self.kind, self.path, self.value, self.skipped = kind, path.split("."), value, int(skipped)

    def __call__(self, line):
        message = json.loads(line)
        if message["body"]["type"] == self.kind:
            self.skipped -= 1
            if self.skipped < 0:
                line = self.garble(message)
        sys.stdout.write(line + "\n")
        sys.stdout.flush()

    def garble(self, message):
        *parents, name = self.path
        parts = [message]
        for parent in parents:
            parts = [part[parent] for part in parts]
            parts = [one for part in parts for one in (part if isinstance(part, list) else [part])]
        for part in parts:
            part[name] = "GARBLED"
        return json.dumps(message).replace('"GARBLED"', self.value)


if __name__ == "__main__":
    garbler = Garbler(*sys.argv[1:])
    figure2_node.print = lambda *words, **options: None if "file" in options else garbler(*words)
    figure2_node.main()
