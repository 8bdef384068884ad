"""Watchers of the key-value store."""
