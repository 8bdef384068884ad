"""Loads the checker model that ``--model FILE.py:CLASS`` names."""

from raftkv.lab.checkers.linearizability.custom import CustomModel
from raftkv.lab.core_loader import in_words, load_instance


def model_named(name: str) -> CustomModel:
    """Load a user's model. Raises ConfigError."""
    return CustomModel(load_instance("--model", name), f"--model {name}", in_words)
