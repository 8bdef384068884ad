"""Imports etcd3gw with eventlet hidden.

etcd3gw would import it, and from then on eventlet warns at every fork in the process. The client's tests use
eventlet only in child processes.
"""

import sys
from importlib import import_module

sys.modules["eventlet"] = None
try:
    import_module("etcd3gw.client")
finally:
    del sys.modules["eventlet"]
