"""Chaos runs for nodes in any language that speak Maelstrom's protocol: JSON lines on stdin and stdout.

``node`` runs one process, ``network`` routes its messages, and ``clients`` records and checks a history.
``run`` builds a run from them. The protocol is described in ``doc/protocol.md`` and
``doc/workloads.md`` of https://github.com/jepsen-io/maelstrom.
"""
