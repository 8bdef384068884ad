"""Coverage-guided fuzzing of every decoder of untrusted input: ``python -m tests.tools.fuzz``."""
