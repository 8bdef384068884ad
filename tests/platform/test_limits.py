"""The process's use of memory."""

import platform
import subprocess
import sys

import pytest

COUNT_FAULTS = """
import resource
from raftkv.platform import limits

limits.reuse_freed_memory()
before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
for _ in range(100):
    buffers = [b"x" * 1_000_000 for _ in range(4)]
    del buffers
print(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="the thresholds are glibc's")
def test_the_buffers_of_large_messages_are_not_faulted_in_again():
    pages_of_one_round = 4_000_000 // 4096
    faults = int(subprocess.check_output([sys.executable, "-c", COUNT_FAULTS]))
    assert faults < 3 * pages_of_one_round
