#!/bin/sh
# Restores this host's data directory from a backup. See "Disaster recovery" in the manual.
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
