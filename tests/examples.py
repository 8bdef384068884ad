"""The number of Hypothesis examples at each test level."""

from hypothesis import settings

DEFAULT_PERCENT = 25
LONG_PERCENT = 200


def load_profile(*, long):
    """Scale Hypothesis' default of 100 examples. Call this before the test modules are imported."""
    settings.register_profile("level", settings(), max_examples=LONG_PERCENT if long else DEFAULT_PERCENT)
    settings.load_profile("level")


def scaled(examples):
    """Scale a test's own number of examples by the same percentage."""
    return examples * settings().max_examples // 100
