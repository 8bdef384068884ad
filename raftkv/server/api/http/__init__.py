"""HTTP/1.1 connections, and etcd's JSON gateway, which also serves HTTP/2 requests that are not gRPC."""
