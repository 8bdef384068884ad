"""A small HTTP/2 and gRPC server that shares the client port with HTTP/1.1."""
