"""The messages of etcd's client API, each declared once, and the codecs generated from the declarations.

``base`` explains the declarations. The codecs are ``json_decode`` and ``json_encode`` for the JSON gateway,
``protobuf`` for gRPC, ``packed`` for the Raft log, and ``size`` for etcd's size limits.
"""
