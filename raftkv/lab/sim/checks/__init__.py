"""Checks of a run: at each step, of availability, and at the end. Also the coverage marks."""
