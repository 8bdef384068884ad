"""TCP proxies that inject network faults, for the chaos harness and for ``raftkv.testing``."""
