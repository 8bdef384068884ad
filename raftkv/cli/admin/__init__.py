"""Subcommands that run and administer members: serve, member, auth, snapshot, wal and others."""
