"""Certificates as a user makes them with openssl."""

import subprocess

from tests.programs import require

KEYS = {
    "ec": ("ec", "-pkeyopt", "ec_paramgen_curve:P-256"),
    "rsa": ("rsa:2048",),
    "ed25519": ("ed25519",),
}


def make_authority(directory, name, kind="ec", *extensions):
    """Write NAME.pem and NAME-key.pem, and return their paths. The extensions are in raftkv's order."""
    certificate, key = directory / f"{name}.pem", directory / f"{name}-key.pem"
    command = [require("openssl"), "req", "-x509", "-newkey", *KEYS[kind], "-nodes", "-days", "900"]
    command += ["-subj", f"/CN={name}", "-keyout", key, "-out", certificate]
    for extension in ("keyUsage=critical,keyCertSign,cRLSign", *extensions):
        command += ["-addext", extension]
    subprocess.run(command, capture_output=True, check=True)
    return certificate, key
