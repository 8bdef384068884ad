"""The run directory and the HTML report of a chaos run."""
