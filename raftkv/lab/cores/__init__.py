"""Loading and wrapping of consensus cores: raftkv's own, or one that ``--core`` names."""
