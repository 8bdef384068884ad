"""Subcommands that manage the local cluster and inject faults into it."""
