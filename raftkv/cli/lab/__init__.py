"""Subcommands of the test lab: sim, chaos and history."""
