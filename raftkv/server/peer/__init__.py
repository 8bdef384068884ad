"""The peer transport: one long-lived stream in each direction, opened by the sender as an HTTP upgrade.

``transport`` ties the parts together. ``sender`` maintains the stream to one peer, and ``receiver`` serves
the peer port. ``handshake`` decides who may connect, ``frames`` splits a stream into messages, and ``codec``
encodes them. ``rpc`` and ``snapshots`` use ordinary HTTP requests beside the streams.
"""
