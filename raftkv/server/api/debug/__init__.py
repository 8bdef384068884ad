"""The debug endpoints under ``/raftkv/v1/``, which etcd does not have, and the live page."""
