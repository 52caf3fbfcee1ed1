# The peers. Each keeps its identity, its pinset and its content in volumes of its own.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ipfs-cluster
  labels: {app.kubernetes.io/name: ipfs-cluster}
spec:
  serviceName: ipfs-cluster
  replicas: 3
  selector:
    matchLabels: {app.kubernetes.io/name: ipfs-cluster}
  template:
    metadata:
      labels: {app.kubernetes.io/name: ipfs-cluster}
    spec:
      # A stop waits for the pins that are being made durable.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 100
        fsGroup: 100
        # Otherwise each start changes the owner of every file.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: peer
          image: ipfs-cluster
          command: [/usr/bin/tini, --, /bin/sh, /start/start.sh]
          env:
            - name: CLUSTER_PEERNAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: CLUSTER_SECRET
              valueFrom: {secretKeyRef: {name: ipfs-cluster, key: secret}}
            - {name: CLUSTER_CRDT_TRUSTEDPEERS, value: "*"}
            - {name: CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS, value: /ip4/0.0.0.0/tcp/9094}
          ports:
            - {name: api, containerPort: 9094}
            - {name: swarm, containerPort: 9096}
          # A start can take long, such as the first one after an upgrade that converts the datastore.
          startupProbe:
            httpGet: {path: /health, port: api}
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: {path: /health, port: api}
            periodSeconds: 10
            timeoutSeconds: 5
          # Ready: the pinset can be changed, and the Kubo has answered.
          readinessProbe:
            httpGet: {path: /health/ready, port: api}
            periodSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          securityContext: &confined
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: cluster, mountPath: /data/ipfs-cluster}
            - {name: start, mountPath: /start, readOnly: true}
        - name: kubo
          image: ipfs/kubo:release
          env:
            # 90% of the volume `ipfs`.
            - {name: STORAGE_MAX, value: 90GiB}
          ports:
            - {name: ipfs, containerPort: 4001}
          resources:
            requests: {cpu: 250m, memory: 1Gi}
          securityContext: *confined
          volumeMounts:
            - {name: ipfs, mountPath: /data/ipfs}
            - {name: start, mountPath: /container-init.d/storage.sh, subPath: kubo.sh, readOnly: true}
      volumes:
        - name: start
          configMap: {name: ipfs-cluster}
  volumeClaimTemplates:
    - metadata: {name: cluster}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 5Gi}}
    - metadata: {name: ipfs}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 100Gi}}
