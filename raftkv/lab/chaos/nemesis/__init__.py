"""The nemesis (Jepsen's term): the faults that the harness injects. ``catalogue`` lists them."""
