apiVersion: v2
name: ipfs-cluster
description: Peers of an IPFS Cluster, each with an embedded IPFS node or a Kubo
type: application
version: 0.1.0
appVersion: 0.1.0
# For `persistentVolumeClaimRetentionPolicy`.
kubeVersion: ">=1.27.0-0"
