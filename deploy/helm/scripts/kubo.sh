#!/bin/sh
# Kubo's image runs this before each start. It would open the API, which has no login, to other pods.
case $GATEWAY_IP in *:*) family=ip6 ;; *) family=ip4 ;; esac
ipfs config Addresses.API /ip4/127.0.0.1/tcp/5001 &&
    ipfs config Addresses.Gateway "/$family/$GATEWAY_IP/tcp/8080" &&
    ipfs config Datastore.StorageMax "$STORAGE_MAX"
