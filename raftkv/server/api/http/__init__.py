"""etcd's JSON gateway over HTTP/1.1."""
