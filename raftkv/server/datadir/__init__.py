"""A member's data directory: creating, opening and recovering it, and the identity that it records."""
