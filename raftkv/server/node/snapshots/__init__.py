"""Taking, storing, installing and restoring snapshots."""
