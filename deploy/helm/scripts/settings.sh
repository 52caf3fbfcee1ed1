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

# A peer that has just started answers before it takes changes: it must have the pinset of the members first.
change() {
    for pause in 1 2 4 8 16; do
        ipfs-cluster-ctl "$@" && return
        sleep "$pause"
    done
    ipfs-cluster-ctl "$@"
}

[ $# = 0 ] || change config set "$@"
for url in ${DENYLISTS:-}; do change deny add --subscribe "$url"; done
