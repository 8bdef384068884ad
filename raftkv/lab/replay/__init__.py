"""Recording and replay of all inputs to a consensus core."""
