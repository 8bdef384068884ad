#!/bin/sh
# Restores this host's data directory from a backup. Stop all members, then run it on every host with the same file:
#   sudo -u raftkv ./restore.sh FILE [--bump-revision N --mark-compacted]
set -eu
set -a
. /etc/raftkv/raftkv.env
set +a
exec /opt/raftkv/bin/raftkv snapshot restore "$@" \
    --name "$RAFTKV_NAME" \
    --data-dir "$RAFTKV_DATA_DIR" \
    --initial-cluster "$RAFTKV_INITIAL_CLUSTER" \
    --initial-cluster-token "$RAFTKV_INITIAL_CLUSTER_TOKEN" \
    --initial-advertise-peer-urls "$RAFTKV_INITIAL_ADVERTISE_PEER_URLS"
