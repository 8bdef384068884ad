"""The verdict of a run, from its findings and its coverage."""
