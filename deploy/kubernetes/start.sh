#!/bin/sh
# Starts a peer of the stateful set. It knows the names of the others, and asks them for their IDs. The first peer of a new
# cluster finds nobody, and later ones find it.
set -eu
[ -e "$IPFS_CLUSTER_PATH/service.json" ] || ipfs-cluster-service init

set_name=${CLUSTER_PEERNAME%-*}
known=
for number in 0 1 2 3 4 5 6 7 8; do
    name="$set_name-$number"
    [ "$name" != "$CLUSTER_PEERNAME" ] || continue
    host="/dns4/$name.$set_name/tcp"
    # The peer's ID is indented less than that of its IPFS daemon.
    id=$(ipfs-cluster-ctl --timeout 3 --enc json --host "$host/9094" id 2>/dev/null | sed -n 's/^    "id": "\(.*\)",$/\1/p') || true
    [ -z "$id" ] || known="$known,$host/9096/p2p/$id"
done
[ -z "$known" ] || export CLUSTER_PEERADDRESSES="${known#,}"
exec ipfs-cluster-service daemon
