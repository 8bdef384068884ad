"""Readers and writers of history files."""
