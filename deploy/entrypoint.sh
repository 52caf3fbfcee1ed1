#!/bin/sh
# Sets up a peer in $IPFS_CLUSTER_PATH if there is none, then runs ipfs-cluster-service with the arguments.
set -e
[ -z "$DOCKER_DEBUG" ] || set -x
if [ "$(id -u)" = 0 ]; then
    # Docker creates the folder of a bind mount as root. Everything else runs as the user ipfs (1000) of the group users (100).
    as_ipfs="setpriv --reuid 1000 --regid 100 --clear-groups --no-new-privs"
    $as_ipfs test -w "$IPFS_CLUSTER_PATH" || chown -R 1000:100 "$IPFS_CLUSTER_PATH"
    export HOME="$IPFS_CLUSTER_PATH"
    exec $as_ipfs "$0" "$@"
fi
ipfs-cluster-service --version
if [ -e "$IPFS_CLUSTER_PATH/service.json" ]; then
    echo "Found IPFS cluster configuration at $IPFS_CLUSTER_PATH"
elif [ "$1" = up ]; then
    # `docker run -p` forwards to the container's network address, not to its loopback interface. `up` saves these values.
    export CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS="${CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS:-/ip4/0.0.0.0/tcp/9094}"
    export CLUSTER_IPFSPROXY_LISTENMULTIADDRESS="${CLUSTER_IPFSPROXY_LISTENMULTIADDRESS:-/ip4/0.0.0.0/tcp/9095}"
    export CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS="${CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS:-/ip4/0.0.0.0/tcp/9097}"
    export CLUSTER_EMBEDDED_GATEWAYMULTIADDRESS="${CLUSTER_EMBEDDED_GATEWAYMULTIADDRESS-/ip4/0.0.0.0/tcp/8080}"
    [ "${IPFS_CLUSTER_CONSENSUS:-crdt}" = crdt ] || set -- "$@" --consensus "$IPFS_CLUSTER_CONSENSUS"
else
    echo "This container only runs ipfs-cluster-service. ipfs needs to be run separately!"
    echo "Initializing default configuration..."
    ipfs-cluster-service init --consensus "$IPFS_CLUSTER_CONSENSUS"
fi
exec ipfs-cluster-service "$@"
