"""TCP proxies that inject network faults between members."""
