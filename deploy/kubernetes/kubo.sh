#!/bin/sh
# Kubo's image runs this before each start. Kubo's default would make the volume count as full at 10 GB.
[ "$(ipfs config Datastore.StorageMax)" != 10GB ] || ipfs config Datastore.StorageMax "$STORAGE_MAX"
