"""Tests a member with requests generated from ``/openapi.json``: ``python -m tests.tools.openapi``."""
