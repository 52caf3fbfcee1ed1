# A cluster of three peers, each with its own Kubo.
#   CLUSTER_SECRET=$(od -vN 32 -An -tx1 /dev/urandom | tr -d ' \n') docker compose -f deploy/docker-compose.yml up
# The peers find each other by mDNS on the network of the containers.
x-kubo: &kubo
  image: ipfs/kubo:release
  stop_grace_period: 2m
x-peer: &peer
  build: {context: .., dockerfile: deploy/Dockerfile}
  command: [daemon]
  stop_grace_period: 2m
x-settings: &settings
  CLUSTER_SECRET: ${CLUSTER_SECRET:?set it to 64 hexadecimal digits}
  CLUSTER_CRDT_TRUSTEDPEERS: "*"
  CLUSTER_MONITORPINGINTERVAL: 2s
services:
  ipfs0: {<<: *kubo, volumes: ["ipfs0:/data/ipfs"]}
  ipfs1: {<<: *kubo, volumes: ["ipfs1:/data/ipfs"]}
  ipfs2: {<<: *kubo, volumes: ["ipfs2:/data/ipfs"]}
  cluster0:
    <<: *peer
    depends_on: [ipfs0]
    environment:
      <<: *settings
      CLUSTER_PEERNAME: cluster0
      CLUSTER_IPFSHTTP_NODEMULTIADDRESS: /dns4/ipfs0/tcp/5001
      CLUSTER_IPFSPROXY_NODEMULTIADDRESS: /dns4/ipfs0/tcp/5001
      CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS: /ip4/0.0.0.0/tcp/9094
    ports: ["127.0.0.1:9094:9094"]
    volumes: ["cluster0:/data/ipfs-cluster"]
  cluster1:
    <<: *peer
    depends_on: [ipfs1]
    environment:
      <<: *settings
      CLUSTER_PEERNAME: cluster1
      CLUSTER_IPFSHTTP_NODEMULTIADDRESS: /dns4/ipfs1/tcp/5001
      CLUSTER_IPFSPROXY_NODEMULTIADDRESS: /dns4/ipfs1/tcp/5001
    volumes: ["cluster1:/data/ipfs-cluster"]
  cluster2:
    <<: *peer
    depends_on: [ipfs2]
    environment:
      <<: *settings
      CLUSTER_PEERNAME: cluster2
      CLUSTER_IPFSHTTP_NODEMULTIADDRESS: /dns4/ipfs2/tcp/5001
      CLUSTER_IPFSPROXY_NODEMULTIADDRESS: /dns4/ipfs2/tcp/5001
    volumes: ["cluster2:/data/ipfs-cluster"]
  # Runs once. For example: SETTINGS="replication_factor_min 2 replication_factor_max 2"
  settings:
    build: {context: .., dockerfile: deploy/Dockerfile}
    depends_on: [cluster0]
    entrypoint: [/bin/sh, -fc, "[ -z \"$$SETTINGS\" ] || exec /bin/sh /settings.sh $$SETTINGS"]
    environment:
      CLUSTER_HOST: http://cluster0:9094
      CLUSTER_CREDENTIALS: ${CLUSTER_CREDENTIALS:-}
      SETTINGS: ${SETTINGS:-}
    volumes: ["./helm/scripts/settings.sh:/settings.sh:ro"]
volumes: {ipfs0: , ipfs1: , ipfs2: , cluster0: , cluster1: , cluster2: }
