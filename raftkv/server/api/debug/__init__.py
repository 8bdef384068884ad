"""raftkv's own endpoints under ``/raftkv/v1/``, and the live page."""
