"""A member's log output: the format of its lines, and a standard error that cannot block or fail."""
