"""Bare cores driven by hand: scenarios as text, and random ones, for tests and exercises."""
