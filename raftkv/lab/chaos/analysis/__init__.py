"""Analysis of a finished chaos run."""
