"""The peer transport: one long-lived stream in each direction, opened by the sender as an HTTP upgrade.

``transport`` ties the parts together. ``sender`` maintains the stream to one peer, and ``receiver`` serves
the peer port. ``handshake`` decides who may connect, ``frames`` splits a stream into messages, and ``codec``
encodes them. ``rpc`` and ``snapshots`` use ordinary HTTP requests beside the streams.

A request for each message would cost more CPU time and lose the order. With one connection for both
directions, two members that connect at the same time would have to agree on which one stays.
"""
