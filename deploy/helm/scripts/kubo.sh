#!/bin/sh
# Kubo's image runs this before each start. It would open the API, which has no login, to other pods.
ipfs config Addresses.API /ip4/127.0.0.1/tcp/5001 &&
    ipfs config Addresses.Gateway "/ip4/$GATEWAY_IP/tcp/8080" &&
    ipfs config Datastore.StorageMax "$STORAGE_MAX"
