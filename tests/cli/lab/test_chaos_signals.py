"""Signal handling around the asynchronous part of the chaos commands."""

import asyncio
import signal

import pytest

from raftkv.cli.lab.chaos import run_with_cleanup


def test_ctrl_c_still_works_after_the_run():
    run_with_cleanup(asyncio.sleep(0))
    with pytest.raises(KeyboardInterrupt):
        signal.raise_signal(signal.SIGINT)
