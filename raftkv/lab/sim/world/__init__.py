"""The simulated world: the event loop, disks, network and members of one run."""
