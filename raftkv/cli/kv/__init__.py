"""Subcommands that read and write keys, leases, locks and watches."""
