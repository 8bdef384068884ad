"""gRPC over HTTP/2, on the same port as HTTP/1.1."""
