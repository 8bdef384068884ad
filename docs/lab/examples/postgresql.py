"""PostgreSQL, for the workloads append and rw-register. n1 is the primary, and any other nodes are standbys.

Needs psycopg. ISOLATION is the SQL isolation level. PGBIN is the directory of the server's programs, if they
are neither on PATH nor where Debian puts them.
"""

# ruff: noqa: S603
import atexit
import os
import shutil
import subprocess
import threading
import time
from pathlib import Path

import psycopg

from raftkv.lab.chaos.custom import Failed

ISOLATION = os.environ.get("ISOLATION", "serializable")
PATH = [os.environ.get("PGBIN", ""), *os.get_exec_path(), *Path("/usr/lib/postgresql").glob("*/bin")]

# PostgreSQL refuses to run as root.
AS_USER = ["setpriv", "--reuid=nobody", "--regid=65534", "--clear-groups"] if os.geteuid() == 0 else []

STATEMENTS = {
    "r": "select v from t where k = %(k)s",
    "w": "insert into t values (%(k)s, to_jsonb(%(v)s)) on conflict (k) do update set v = excluded.v",
    "append": "insert into t values (%(k)s, jsonb_build_array(%(v)s)) "
    "on conflict (k) do update set v = t.v || excluded.v",
}


class PostgreSQL:
    """Every transaction goes to the primary."""

    shared_port = True  # standbys connect to the clients' port
    consistency = "serializable"
    local = threading.local()  # each thread keeps its connection

    def setup_node(self, node):
        """Create the primary's data directory, or copy it for a standby."""
        if AS_USER:
            shutil.chown(node.directory, "nobody")
        if node == node.cluster[0]:
            run("initdb", "--no-sync", "-U", "postgres", "-D", node.directory)
            return
        host, port = node.cluster[0].peer_address
        while subprocess.call(program("pg_isready", "-q", "-h", host, "-p", port, "-U", "postgres")):
            time.sleep(0.2)
        run(
            "pg_basebackup",
            "-N",
            "-R",
            "-cfast",
            "-h",
            host,
            "-p",
            port,
            "-U",
            "postgres",
            "-D",
            node.directory,
        )

    def command(self, node):
        """Return the command line of one node."""
        settings = ["--deadlock_timeout=20ms", "--shared_buffers=16MB", "--wal_keep_size=256MB", "-k", ""]
        return program("postgres", "-D", node.directory, "-h", node.host, "-p", node.port, *settings)

    def role(self, node):
        """Report a standby as a follower."""
        with connect(node) as db:
            return "follower" if db.execute("select pg_is_in_recovery()").fetchone()[0] else "leader"

    def setup_data(self, node):
        """Create the table."""
        with connect(node) as db:
            db.execute("create table t (k text primary key, v jsonb)")

    def perform(self, node, f, key, value):
        """Run one transaction. If the connection breaks during it, it is indeterminate."""
        db = getattr(self.local, "db", None)
        if db is None or db.closed:
            db = self.local.db = connect(node.cluster[0])
            atexit.register(db.close)
        try:
            db.execute(f"begin isolation level {ISOLATION}")
        except psycopg.Error as error:  # the connection has broken since its last use
            db.close()
            raise Failed(error) from error
        try:
            steps = [run_step(db, *step) for step in value]
            db.execute("commit")
        except (psycopg.errors.SerializationFailure, psycopg.errors.DeadlockDetected) as error:
            db.rollback()
            raise Failed(error) from error
        return steps


def run_step(db, f, key, value):
    """Run one step of a transaction, and return it with the value that it read."""
    rows = db.execute(STATEMENTS[f], {"k": key, "v": value})
    return [f, key, (rows.fetchone() or [None])[0] if f == "r" else value]


def connect(node):
    """Connect through the node's proxy."""
    host, port = node.address
    try:
        return psycopg.connect(host=host, port=port, user="postgres", connect_timeout=2, autocommit=True)
    except psycopg.OperationalError as error:
        raise Failed(error) from error  # nothing was sent


def program(name, *arguments):
    """Return the command line for one of the server's programs."""
    found = shutil.which(name, path=os.pathsep.join(str(directory) for directory in PATH if directory))
    if found is None:
        raise FileNotFoundError(f"{name} was not found; install PostgreSQL, or set PGBIN")
    return [*AS_USER, found, *map(str, arguments)]


def run(*words):
    """Run one of the server's programs to its end."""
    if (done := subprocess.run(program(*words), capture_output=True, text=True, check=False)).returncode:
        raise RuntimeError(done.stderr)
