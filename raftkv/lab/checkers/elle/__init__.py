"""Transaction checker that searches for dependency cycles, as Elle does."""
