#!/bin/sh
# Starts a peer of the stateful set. The arguments go to `up`. DOMAIN follows the name of a pod in its DNS name.
set -eu
set_name=${CLUSTER_PEERNAME%-*}
# A pod gets another IP address when it is replaced, so the others must remember its name.
export CLUSTER_ANNOUNCEMULTIADDRESS="${CLUSTER_ANNOUNCEMULTIADDRESS:-/dns/$CLUSTER_PEERNAME.$DOMAIN/tcp/9096}"
# Pods above their request are evicted first. The peer sizes its limits for this value, which Linux does not enforce.
# shellcheck disable=SC3045 # The shell of the image has this option.
[ -z "${MEMORY_KIB:-}" ] || ulimit -m "$MEMORY_KIB"

# Prints the addresses of the members among the first five peers.
find_members() {
    set --
    for number in 0 1 2 3 4; do
        [ "$set_name-$number" = "$CLUSTER_PEERNAME" ] || set -- "$@" "/dns/$set_name-$number.$DOMAIN/tcp/9096"
    done
    ipfs-cluster-service find "$@" | paste -s -d , -
}

is_new() { [ ! -e "$IPFS_CLUSTER_PATH/service.json" ]; }

members=$(find_members)
# Only the first peer can begin a cluster.
while [ -z "$members" ] && is_new && [ "$CLUSTER_PEERNAME" != "$set_name-0" ]; do
    echo "waiting for a member to join" >&2
    sleep 2
    members=$(find_members)
done

# A removed peer stops, and Kubernetes restarts its container until the pod is deleted. It must not join again then, but
# only in a new pod, which has an empty folder for temporary files.
started=${TMPDIR:-/tmp}/started
if [ -n "$members" ]; then
    export CLUSTER_PEERADDRESSES="${CLUSTER_PEERADDRESSES:+$CLUSTER_PEERADDRESSES,}$members"
    if is_new || [ ! -e "$started" ]; then
        set -- "$@" --join "${members%%,*}"
    fi
fi
: >"$started"
exec ipfs-cluster-service up "$@"
