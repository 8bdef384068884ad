"""Support for running on one event loop: metrics, scheduling and garbage collection."""
