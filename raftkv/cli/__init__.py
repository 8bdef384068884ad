"""The ``raftkv`` command.

The subpackages ``kv``, ``admin``, ``cluster``, ``lab`` and ``course`` each have a ``parser`` module and the
handlers that it names. A handler's module is imported only when its subcommand runs, so start-up is fast.
"""
