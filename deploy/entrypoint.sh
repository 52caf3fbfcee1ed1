#!/bin/sh
# Runs ipfs-cluster-service with the arguments. For `up` and `daemon`, it first prepares a new peer if there is none.
set -e
[ -z "$DOCKER_DEBUG" ] || set -x
if [ "$(id -u)" = 0 ]; then
    # Docker creates the folder of a bind mount as root. Everything else runs as the user ipfs (1000) of the group users (100).
    as_ipfs="setpriv --reuid 1000 --regid 100 --clear-groups --no-new-privs"
    $as_ipfs test -w "$IPFS_CLUSTER_PATH" || chown -R 1000:100 "$IPFS_CLUSTER_PATH"
    export HOME="$IPFS_CLUSTER_PATH"
    exec $as_ipfs "$0" "$@"
fi

# Finds the command and the folder. Options can come before the command, with one dash or two.
command='' folder=$IPFS_CLUSTER_PATH option=''
for argument; do
    case $option in
        config) folder=$argument option='' && continue ;;
        loglevel) option='' && continue ;;
    esac
    case $argument in
        -c | --c | -config | --config) option=config ;;
        -c=* | --c=* | -config=* | --config=*) folder=${argument#*=} ;;
        -l | --l | -loglevel | --loglevel) option=loglevel ;;
        -h | --h | -help | --help | -v | --v | -version | --version) command=help ;;
        -*) ;;
        *) command=${command:-$argument} ;;
    esac
done
[ "$command" = up ] || [ "$command" = daemon ] || exec ipfs-cluster-service "$@"

ipfs-cluster-service --version
if [ -e "$folder/service.json" ]; then
    echo "Found IPFS cluster configuration at $folder"
elif [ "$command" = up ]; then
    # `docker run -p` forwards to the container's network address, not to its loopback interface. `up` saves these values.
    export CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS="${CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS:-/ip4/0.0.0.0/tcp/9094}"
    export CLUSTER_IPFSPROXY_LISTENMULTIADDRESS="${CLUSTER_IPFSPROXY_LISTENMULTIADDRESS:-/ip4/0.0.0.0/tcp/9095}"
    export CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS="${CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS:-/ip4/0.0.0.0/tcp/9097}"
    export CLUSTER_EMBEDDED_GATEWAYMULTIADDRESS="${CLUSTER_EMBEDDED_GATEWAYMULTIADDRESS-/ip4/0.0.0.0/tcp/8080}"
    [ "${IPFS_CLUSTER_CONSENSUS:-crdt}" = crdt ] || set -- "$@" --consensus "$IPFS_CLUSTER_CONSENSUS"
else
    echo "This container only runs ipfs-cluster-service. ipfs needs to be run separately!"
    echo "Initializing default configuration..."
    (
        # The proxy forwards to the connector's Kubo, unless it has a variable of its own.
        if [ -z "$CLUSTER_IPFSPROXY_NODEMULTIADDRESS$CLUSTER_IPFSPROXY_NODEMULTIADDRESS_FILE" ]; then
            export CLUSTER_IPFSPROXY_NODEMULTIADDRESS="$CLUSTER_IPFSHTTP_NODEMULTIADDRESS"
        fi
        ipfs-cluster-service --config "$folder" init --consensus "${IPFS_CLUSTER_CONSENSUS:-crdt}"
    )
fi
exec ipfs-cluster-service "$@"
