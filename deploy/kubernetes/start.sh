#!/bin/sh
# Starts a peer of the stateful set. It knows the names of the others, and learns their IDs with the cluster secret. The
# first peer of a new cluster finds nobody, and later ones wait until they find it.
set -eu
[ -e "$IPFS_CLUSTER_PATH/service.json" ] || ipfs-cluster-service init

set_name=${CLUSTER_PEERNAME%-*}
set --
for number in 0 1 2 3 4 5 6 7 8; do
    [ "$set_name-$number" = "$CLUSTER_PEERNAME" ] || set -- "$@" "/dns4/$set_name-$number.$set_name/tcp/9096"
done
while :; do
    known=$(ipfs-cluster-service find "$@" | paste -s -d , -)
    # A later peer that has never met a member would stay alone.
    if [ -n "$known" ] || [ "$CLUSTER_PEERNAME" = "$set_name-0" ] || [ -s "$IPFS_CLUSTER_PATH/peerstore" ]; then
        break
    fi
    echo "waiting for a member to join" >&2
    sleep 2
done
[ -z "$known" ] || export CLUSTER_PEERADDRESSES="$known"
exec ipfs-cluster-service daemon
