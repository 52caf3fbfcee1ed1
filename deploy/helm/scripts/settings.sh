#!/bin/sh
# Applies the arguments as keys and values of settings, and subscribes to the URLs in DENYLISTS, once CLUSTER_HOST answers.
set -euf
attempts=0
until ipfs-cluster-ctl --timeout 30 config ls >/dev/null; do
    attempts=$((attempts + 1))
    if [ "$attempts" -ge 150 ]; then
        echo "cannot apply the settings: no peer answers at $CLUSTER_HOST" >&2
        exit 1
    fi
    sleep 2
done
[ $# = 0 ] || ipfs-cluster-ctl config set "$@"
for url in ${DENYLISTS:-}; do ipfs-cluster-ctl deny add --subscribe "$url"; done
