"""Requests made from ``/openapi.json``, and answers held against it: ``python -m tests.tools.openapi``."""
