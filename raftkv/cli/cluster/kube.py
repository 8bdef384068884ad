"""``raftkv kube up``: start the local cluster and a kube-apiserver on it."""

import argparse
import os
import shutil
import sys
from contextlib import redirect_stdout

from raftkv.cli.cluster.lifecycle import check_start, requested_ports, wants_any_ports
from raftkv.cli.cluster.view import ClusterStatus
from raftkv.cli.connection import cluster_directory, is_inherited
from raftkv.cli.exits import Exit
from raftkv.cli.output import print_json, print_stderr
from raftkv.cli.progress import StatusLine
from raftkv.lab.cluster import ClusterRunning, LocalCluster, WrongArguments
from raftkv.lab.cluster.advice import commands_for
from raftkv.lab.cluster.errors import PortsInUse
from raftkv.lab.cluster.kube import ApiServer, find_program
from raftkv.platform import console


def up(arguments: argparse.Namespace) -> int:
    """Run ``raftkv kube up``. Only the ``export`` line goes to stdout, so a shell can evaluate the output."""
    try:
        return _up(arguments)
    except PortsInUse as error:
        if not error.taken:
            raise
        # The usual advice is `up --ports auto`, which would start no API server.
        advice = "with all members stopped, you can take free ports: repeat your command with --ports auto"
        raise PortsInUse("\n".join([*error.taken, advice])) from None


def _up(arguments: argparse.Namespace) -> int:
    check_start(arguments)
    root, ports, port = cluster_directory(arguments), requested_ports(arguments), arguments.secure_port
    if port is not None and not 0 < port < 65536:
        raise WrongArguments(f"--secure-port {port}: expected a number from 1 to 65535")
    for flag in arguments.flags:
        name = flag.partition("=")[0].replace("_", "-")  # Kubernetes accepts both spellings
        if name in ("--secure-port", "--bind-address"):
            raise WrongArguments(
                f"{flag}: the API server listens only on 127.0.0.1; to choose its port, "
                "give --secure-port before --"
            )
    ApiServer(root.resolve()).plan(port, arguments.flags)  # fail before the cluster is created
    size = len(ports) // 2 if ports else None
    try:
        cluster = LocalCluster.open_or_create(
            root,
            size,
            ports,
            say=print_stderr,
            note=StatusLine(),
            chaos=None if is_inherited(arguments) else True,
            any_ports=wants_any_ports(arguments),
        )
    except ClusterRunning:
        cluster = LocalCluster.open(root, print_stderr, StatusLine())
    if not cluster.layout.chaos:
        steps = commands_for(cluster.layout, [["down"], ["kube", "up"]])
        print_stderr(
            "the members run without --chaos, so network, clock and disk faults will not work; "
            f"to enable them:{steps}"
        )
    started = cluster.up_with_api_server(port, arguments.flags)
    status = ClusterStatus(cluster, with_connectivity=False)
    if arguments.json:
        print_json({"started": started, **status.as_json()})
        return Exit.OK
    if not started:
        print_stderr("the cluster and the API server are already running; nothing was changed")
    with redirect_stdout(sys.stderr):
        status.print()
    _print_usage(str(cluster.api_server.kubeconfig))
    return Exit.OK


def _print_usage(kubeconfig: str) -> None:
    kubectl = "kubectl" if shutil.which("kubectl") else find_program("kubectl", os.environ) or "kubectl"
    print_stderr(f"\nrun the line below, then try: {console.quote(kubectl)} get namespaces")
    if os.pathsep in kubeconfig:
        print_stderr(
            f"KUBECONFIG splits this path at {os.pathsep!r}, so give it to kubectl with --kubeconfig"
        )
    print(console.set_variable("KUBECONFIG", kubeconfig))
