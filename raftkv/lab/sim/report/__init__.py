"""Failure reports and timelines. Both repeat a run and record what happens in it."""
