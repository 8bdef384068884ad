"""The checks of a run as a whole. Those of a history are in ``lab.checkers``."""
