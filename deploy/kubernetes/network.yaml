# DNS names for the peers, an address for the API, and a policy for its clients.
apiVersion: v1
kind: Service
metadata:
  name: ipfs-cluster
  labels: {app.kubernetes.io/name: ipfs-cluster}
spec:
  clusterIP: None
  # Others can join a peer before it is ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ipfs-cluster}
  ports:
    - {name: swarm, port: 9096}
    - {name: api, port: 9094}
---
apiVersion: v1
kind: Service
metadata:
  name: ipfs-cluster-api
  labels: {app.kubernetes.io/name: ipfs-cluster}
spec:
  selector: {app.kubernetes.io/name: ipfs-cluster}
  ports:
    - {name: api, port: 9094}
---
# The REST API and Kubo's API have no login here. Only pods with the label `ipfs-cluster-client: "true"` can reach the first,
# and no pod the second. Pods of any namespace with `ipfs-cluster-metrics: "true"` can reach the metrics, if they are enabled.
# The network plugin must support policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ipfs-cluster
  labels: {app.kubernetes.io/name: ipfs-cluster}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: ipfs-cluster}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 4001, protocol: TCP}
        - {port: 4001, protocol: UDP}
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: ipfs-cluster}
      ports:
        - {port: 9094}
        - {port: 9096}
    - from:
        - podSelector:
            matchLabels: {ipfs-cluster-client: "true"}
      ports:
        - {port: 9094}
    - from:
        - namespaceSelector: {}
          podSelector:
            matchLabels: {ipfs-cluster-metrics: "true"}
      ports:
        - {port: 8888}
