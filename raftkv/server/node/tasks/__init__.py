"""Background tasks of a node, such as lease expiry and compaction."""
