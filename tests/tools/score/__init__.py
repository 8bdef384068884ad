"""Scores the default simulator campaign on mechanically generated mutants of the store."""
