"""Multi-version key-value store."""
