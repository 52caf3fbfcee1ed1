# The number of peers. Lower it with `helm upgrade`, which drains the others first. `kubectl scale` does not.
replicas: 3

# Build deploy/Dockerfile, and push the image to your registry. Required.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# A Secret with the keys `secret` (64 hexadecimal digits) and `credentials` (`USER:PASSWORD` of an admin, without another
# colon or a comma). Empty: the chart generates one, which needs `helm install`: each `helm template` generates another.
existingSecret: ""

# The copies of a pin that does not set its own. -1: every peer.
replication:
  min: -1
  max: -1

# Settings of the cluster, such as `{replication_factor_min: 2, replication_factor_max: 3, scrub_interval: 168h}`. They win over `replication`
# and `env`, and a change restarts no peer. One that you remove here stays until `ipfs-cluster-ctl config unset`.
settings: {}

# The URLs of denylists for the embedded nodes. One that you remove here stays until `ipfs-cluster-ctl deny rm --subscribe`.
denylists: []

# The volume of each peer, for its identity, its pinset and the blocks of its embedded node. Fixed after the installation.
storage:
  size: 100Gi
  className: ""

# Whether the embedded node joins the public IPFS network, where everybody can read its content.
public: false

# Set this if IPv6 is the first or the only family of the pods. The gateway and the metrics then listen on it alone.
ipv6: false

gateway:
  # Whether the gateway needs a login. Kubo's has none, so it then listens only inside its pod.
  login: true

# A Kubo in each pod, instead of the embedded node. Fixed after the installation. A `storage.size` of 5Gi is then enough.
kubo:
  enabled: false
  image: ipfs/kubo:release
  size: 100Gi
  # Datastore.StorageMax. Keep it below `size`.
  storageMax: 90GiB
  resources:
    requests: {cpu: 250m, memory: 1Gi}

metrics:
  # Whether each peer serves metrics at port 8888. They need no login, and include the names of users.
  enabled: false

# Who can connect, as the `from` of a NetworkPolicy. The network plugin must support policies.
networkPolicy:
  enabled: true
  # To the three APIs and the gateway.
  clients:
    - podSelector:
        matchLabels: {ipfs-cluster-client: "true"}
  # To the metrics.
  scrapers:
    - namespaceSelector: {}
      podSelector:
        matchLabels: {ipfs-cluster-metrics: "true"}

# More variables of the peers, such as `CLUSTER_EMBEDDED_COPYMAX: 50MB`. A peer saves them at its first start, so to undo one, set it to
# its default.
env: {}

# For backups: a Secret with the keys of a bucket, as in `[{secretRef: {name: aws}}]`; further volumes of the peers, such as a Secret with
# the file of `backup.key_file`; and the account that has a role of AWS. The location and the schedule belong into `settings`.
envFrom: []
extraVolumes: []
extraVolumeMounts: []
serviceAccountName: ""

# Without a limit of the memory, a peer admits as many clients as fit into its request.
resources:
  requests: {cpu: 100m, memory: 512Mi}
podAnnotations: {}
nodeSelector: {}
tolerations: []
# Empty: peers prefer different nodes.
affinity: {}
clusterDomain: cluster.local
