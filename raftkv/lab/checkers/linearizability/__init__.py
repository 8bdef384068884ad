"""Linearizability checker and its models."""
