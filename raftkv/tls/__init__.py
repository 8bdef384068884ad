"""TLS support shared by members, clients and the command line.

- ``config`` and ``suites``: a member's TLS flags. ``trust``: a client's.
- ``contexts``: SSL contexts from PEM files. ``reload`` rebuilds them when the files change.
- ``acceptor``: server-side handshakes within a connection limit.
- ``x509``: reading certificates. ``generate``: creating them, the only part that needs ``cryptography``.
"""
