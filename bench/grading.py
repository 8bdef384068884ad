"""Measures the CPU time of ``raftkv grade`` for a generated class, with that of all its processes.

Of the answers, about six in ten are right. The others are wrong, missing or hostile; see
``tests/classroom/make_class.py``. ``--baseline`` grades the same class with another raftkv too, at the same
time, so that both meet the same load.
"""

import argparse
import os
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).parents[1]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--students", type=int, default=100, metavar="N", help="(default: 100)")
    parser.add_argument("--exercise", default="2", metavar="N", help="(default: 2)")
    parser.add_argument(
        "--out", default="csv", metavar="FORMAT", choices=("csv", "html"), help="(default: csv)"
    )
    parser.add_argument("--baseline", metavar="PROGRAM", help="the raftkv of another installation")
    arguments = parser.parse_args()
    programs = {"this raftkv": [sys.executable, "-m", "raftkv"]}
    if arguments.baseline:
        programs["baseline"] = [str(Path(arguments.baseline).absolute())]
    with TemporaryDirectory() as directory:
        size = [f"--students={arguments.students}", f"--exercise={arguments.exercise}"]
        subprocess.run(
            [sys.executable, "-m", "tests.classroom.make_class", directory, *size], cwd=ROOT, check=True
        )
        words = [
            "grade",
            "handed-in",
            "--roster=roster.csv",
            "--salt=bench",
            size[1],
            f"--out={arguments.out}",
        ]
        runs = {}
        for name, program in programs.items():
            with Path(directory, name).open("wb") as output:
                runs[name] = subprocess.Popen(
                    [*program, *words], cwd=directory, stdout=output, stderr=subprocess.DEVNULL
                )
        has_failed = False
        for name, run in runs.items():
            _, status, usage = os.wait4(run.pid, 0)
            has_failed |= status != 0
            seconds = usage.ru_utime + usage.ru_stime
            print(
                f"{name}: {seconds:.1f} s of CPU time, {seconds / arguments.students:.2f} s for each student"
            )
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
