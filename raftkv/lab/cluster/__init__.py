"""A cluster of member processes on this machine, without a supervisor, and the launcher behind it.

Each member is a detached ``raftkv serve`` process that outlives the shell. All of the cluster's state is in
one directory, where later commands find it::

    .raftkv/
        raftkv-cluster.json     marker: names, ports, token; raftkv only touches a directory that has it
        lock                    held by the command that is changing the cluster
        n1/process.json         the process of n1: pid, start time, command line
        n1/log                  n1's stdout and stderr
        n1/data/                n1's --data-dir
        kube-apiserver/         the files of `kube up`; see ``kube``

A pid from a file is signalled only after checking that it still belongs to the process that was started.
"""

lazy from raftkv.lab.cluster.cluster import LocalCluster, MemberProcess
lazy from raftkv.lab.cluster.errors import (
    ClusterRunning,
    LocalError,
    MemberDied,
    NoCluster,
    NotHealthy,
    NotOurs,
    PortsInUse,
    UnknownMember,
    WrongArguments,
)
lazy from raftkv.lab.cluster.layout import DEFAULT_FOLDER, Layout, MemberPlace, default_root
lazy from raftkv.lab.cluster.ports import free_ports
lazy from raftkv.lab.cluster.status import ClusterView, MemberView

__all__ = [
    "DEFAULT_FOLDER",
    "ClusterRunning",
    "ClusterView",
    "Layout",
    "LocalCluster",
    "LocalError",
    "MemberDied",
    "MemberPlace",
    "MemberProcess",
    "MemberView",
    "NoCluster",
    "NotHealthy",
    "NotOurs",
    "PortsInUse",
    "UnknownMember",
    "WrongArguments",
    "default_root",
    "free_ports",
]
