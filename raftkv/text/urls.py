"""The URL schemes that etcd has beside http and https: unix, and unixs for a unix socket with TLS."""

HTTP_PORT = 80
"""The port of a TCP URL that names none."""

UNIX_HOST = "localhost"
"""The host name of a unix socket, which its certificate must have."""


def uses_tls(url: str) -> bool:
    """Return whether a URL's scheme means TLS."""
    return url.lower().startswith(("https:", "unixs:"))


def unix_path(url: str) -> str:
    """Return the socket's path for a unix or unixs URL, else "".

    As in etcd, ``unix://localhost:2379`` is the file ``localhost:2379`` in the working directory.
    """
    scheme, _, rest = url.partition(":")
    return rest.removeprefix("//") if scheme.lower() in ("unix", "unixs") else ""
