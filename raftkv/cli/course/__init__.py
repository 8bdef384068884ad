"""Subcommands of the course: learn and grade."""
