"""All that decodes what others wrote, fuzzed, guided by coverage: ``python -m tests.tools.fuzz``."""
