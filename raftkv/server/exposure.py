"""Warnings about ports that are open to the network, and about flags that do not protect what they name."""

from collections.abc import Iterator, Sequence

from raftkv.server.auth.jwt import has_blank_secret, parse_token_options
from raftkv.server.config import OWN, Config, is_local_url
from raftkv.text.urls import uses_tls
from raftkv.tls.config import TlsConfig
from raftkv.trace import OpenToAll, UnsafeFlag


def open_ports(config: Config, *, is_auth_enabled: bool) -> Iterator[OpenToAll]:
    """Yield a warning if the client or peer port is reachable from the network without authentication."""
    client_urls = [url for url in config.all_client_urls if not is_local_url(url)]
    authenticates = is_auth_enabled or config.client_side.requires_certificate
    if client_urls and not (authenticates and all(map(uses_tls, client_urls))):
        yield OpenToAll(",".join(client_urls))
    peer_urls = [url for url in config.listen_peer_urls if not is_local_url(url)]
    if config.peer_side.requires_certificate:
        peer_urls = [url for url in peer_urls if not uses_tls(url)]
    if peer_urls:
        yield OpenToAll(",".join(peer_urls), "members")


def unsafe_flags(config: Config) -> Iterator[UnsafeFlag]:
    """Yield a warning for each flag that gives up a protection, or asks for one that does not hold."""
    if config.unsafe_no_fsync:
        yield UnsafeFlag("--unsafe-no-fsync: a power failure can lose or corrupt the data")
    yield from _tls_gaps(config.client_side, "clients", config.all_client_urls, config.listen_metrics_urls)
    yield from _tls_gaps(config.peer_side, "peers", config.listen_peer_urls)
    if config.peer_side.auto and config.peer_trusted_ca_file:
        yield UnsafeFlag(
            "--peer-auto-tls connects to peers without checking them against --peer-trusted-ca-file: "
            "give --peer-cert-file and --peer-key-file instead"
        )
    lists_hosts = bool(set(config.host_whitelist) - {OWN, "*"})
    if lists_hosts and all(map(uses_tls, config.all_client_urls)):
        yield UnsafeFlag("--host-whitelist has no effect: as in etcd, it applies only to http")
    yield from _token_gaps(config)


def _tls_gaps(
    side: TlsConfig, callers: str, urls: Sequence[str], metrics_urls: Sequence[str] = ()
) -> Iterator[UnsafeFlag]:
    certificate, _, authorities, _ = side.files.flags
    client_cert_auth = f"--{side.prefix}client-cert-auth"
    plain = ",".join(url for url in urls if not uses_tls(url))
    if plain and (side.files.authorities or side.client_cert_auth):
        flag = authorities if side.files.authorities else client_cert_auth
        yield UnsafeFlag(
            f"{callers} of {plain} are served without a certificate: {flag} applies only to https"
        )
    elif side.serves and not any(map(uses_tls, (*urls, *metrics_urls))):
        flag = f"--{side.prefix}auto-tls" if side.auto else certificate
        yield UnsafeFlag(f"{callers} of {plain} are served without TLS: {flag} applies only to https")
    if side.client_cert_auth and not side.files.authorities:
        yield UnsafeFlag(
            f"{client_cert_auth} admits a certificate from any CA that this system trusts: "
            f"name your own in {authorities}"
        )


def _token_gaps(config: Config) -> Iterator[UnsafeFlag]:
    options = parse_token_options(config.auth_token)
    if options is None:
        return
    if has_blank_secret(options):
        yield UnsafeFlag(
            f"--auth-token: priv-key {options.private} holds only white space, so anyone can forge a token: "
            "write a random secret into it"
        )
    is_ttl_given = config.auth_token_ttl != Config().auth_token_ttl
    if is_ttl_given and config.auth_token_ttl < options.ttl:
        yield UnsafeFlag(
            f"--auth-token-ttl applies only to simple tokens, and a JWT lasts {options.ttl:g} s: "
            "set ttl= in --auth-token"
        )
