#!/bin/sh
# Drains and removes the members whose number is REPLICAS or higher. DOMAIN follows the name of a pod in its DNS name.
set -eu
set_name=${DOMAIN%%.*}
hosts=''
for number in 0 1 2; do
    [ "$number" -ge "$REPLICAS" ] || hosts="$hosts,http://$set_name-$number.$DOMAIN:9094"
done
export CLUSTER_HOST="${hosts#,}"

# The exit code is not 0 for a degraded cluster either. A member's line is `  > ID | NAME | STATE`.
health=$(ipfs-cluster-ctl --timeout 60 --enc text health) || true
members=$(echo "$health" | sed -n "s/^  > \([[:alnum:]]*\) | $set_name-\([0-9][0-9]*\) | \(present\|draining\|missing\).*/\1 \2 \3/p")
if [ -z "$members" ]; then
    if getent hosts "$set_name-$REPLICAS.$DOMAIN" >/dev/null; then
        echo "cannot drain $set_name-$REPLICAS: no peer lists the members (repair the cluster before you lower replicas)" >&2
        exit 1
    fi
    # This can be the upgrade that repairs the cluster.
    echo "no peer lists the members, and no pod is to be removed"
    exit 0
fi

set --
while read -r id number state; do
    [ "$number" -ge "$REPLICAS" ] || continue
    if [ "$state" = missing ]; then
        echo "cannot drain $set_name-$number: it is missing (start it, or give up its content: ipfs-cluster-ctl peers rm $id)" >&2
        exit 1
    fi
    set -- "$@" "$id"
done <<END
$members
END

# All begin together, so that no content moves to a peer that leaves too. None is removed before all are drained.
for id; do ipfs-cluster-ctl peers drain "$id"; done
for id; do ipfs-cluster-ctl peers drain --wait "$id"; done
for id; do ipfs-cluster-ctl peers rm "$id"; done
echo "removed peers: $#"
