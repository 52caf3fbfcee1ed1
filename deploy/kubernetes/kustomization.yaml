# A cluster of three peers, each with its own Kubo:
#   kubectl create secret generic ipfs-cluster --from-literal=secret=$(od -vN 32 -An -tx1 /dev/urandom | tr -d ' \n')
#   kubectl apply -k deploy/kubernetes
# First build deploy/Dockerfile, push the image to your registry, and enter its name in `images`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - peers.yaml
  - network.yaml
configMapGenerator:
  - name: ipfs-cluster
    files: [start.sh, kubo.sh]
images:
  - name: ipfs-cluster
    newTag: latest
