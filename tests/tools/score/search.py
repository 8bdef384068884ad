"""Runs the default campaign on one mutant, or on the unchanged store to measure its coverage."""

import json
import os
import signal
import subprocess
import sys
import tempfile

from tests.tools.score.sample import ROOT, files

ENDLESS_TIME = "24h"
"""The CPU limit ends a search. ``--seeds`` would leave out the aimed seeds."""


def search(mutant, seconds):
    """Run ``raftkv sim run`` on a mutant until a seed fails or ``seconds`` of CPU time are used.

    Returns the CPU time, the number of finished seeds, and the failed check ("" if the mutant survived).
    """
    command = [sys.executable, "-P", "-m", "tests.tools.score.mutated", str(seconds), mutant.path]
    command += ["sim", "run", "--json", "--jobs", "1", "--time", ENDLESS_TIME]
    with tempfile.TemporaryFile("w+") as output:
        pipes = {"stdin": subprocess.PIPE, "stdout": output, "stderr": subprocess.STDOUT}
        with subprocess.Popen(command, cwd=ROOT, text=True, **pipes) as process:
            process.stdin.write(mutant.source())
            process.stdin.close()
            _, status, usage = os.wait4(process.pid, 0)
        output.seek(0)
        lines = output.read().splitlines()
    seeds = [json.loads(line) for line in lines if line.startswith('{"seed"') and line.endswith("}")]
    check = next((seed["check"] for seed in seeds if seed.get("check")), "")
    if not check and os.waitstatus_to_exitcode(status) not in (-signal.SIGKILL, -signal.SIGXCPU):
        check = f"crash: {lines[-1] if lines else status}"
    return {"seconds": round(usage.ru_utime + usage.ru_stime, 1), "seeds": len(seeds), "check": check}


def measure_coverage(directory):
    """Run plain ``raftkv sim run`` under coverage.py, and write ``coverage.json``. All seeds must pass."""
    data, include = f"--data-file={directory / 'coverage.data'}", f"--include={','.join(files())}"
    coverage = [sys.executable, "-m", "coverage"]
    options = ["--rcfile=/dev/null", data, include]
    campaign = ["-m", "raftkv", "sim", "run", "--jobs", "1"]
    subprocess.run([*coverage, "run", "--branch", *options, *campaign], cwd=ROOT, check=True)
    subprocess.run([*coverage, "json", *options, "-o", directory / "coverage.json"], cwd=ROOT, check=True)
