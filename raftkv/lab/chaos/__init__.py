"""The chaos harness: the simulator's workloads and checkers, on real processes, sockets and disks."""
