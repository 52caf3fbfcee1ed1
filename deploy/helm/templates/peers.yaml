{{- $name := include "ipfs-cluster.name" . }}
{{- /* The gateway and the metrics have only one address. */}}
{{- $any := ternary "/ip6/::" "/ip4/0.0.0.0" (not (empty .Values.ipv6)) }}
{{- $all := list "/ip4/0.0.0.0/tcp/PORT" (print $any "/tcp/PORT") | uniq | join "," }}
{{- $env := dict
  "CLUSTER_SECRET_FILE" "/secrets/secret"
  "CLUSTER_RESTAPI_BASICAUTHCREDENTIALS_FILE" "/secrets/credentials"
  "CLUSTER_RESTAPI_LOGIN" "required"
  "CLUSTER_IPFSPROXY_LOGIN" "required"
  "CLUSTER_PINSVCAPI_LOGIN" "required"
  "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS" (replace "PORT" "9094" $all)
  "CLUSTER_IPFSPROXY_LISTENMULTIADDRESS" (replace "PORT" "9095" $all)
  "CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS" (replace "PORT" "9097" $all)
  "CLUSTER_METRICS_ENABLESTATS" .Values.metrics.enabled
  "CLUSTER_METRICS_PROMETHEUSENDPOINT" (print $any "/tcp/8888")
  "CLUSTER_MDNSINTERVAL" "0s"
  "CLUSTER_REPLICATIONFACTORMIN" .Values.replication.min
  "CLUSTER_REPLICATIONFACTORMAX" .Values.replication.max
  "CLUSTER_HOST" "http://127.0.0.1:9094"
}}
{{- if .Values.kubo.enabled }}
{{- $_ := set $env "CLUSTER_IPFSHTTP_NODEMULTIADDRESS" "/ip4/127.0.0.1/tcp/5001" }}
{{- else }}
{{- $_ := set $env "CLUSTER_EMBEDDED_GATEWAYMULTIADDRESS" (print $any "/tcp/8080") }}
{{- $_ := set $env "CLUSTER_EMBEDDED_GATEWAYLOGIN" .Values.gateway.login }}
{{- $_ := set $env "CLUSTER_EMBEDDED_SWARM_ENABLED" .Values.public }}
{{- end }}
{{- if .Values.ipv6 }}
{{- $_ := set $env "CLUSTER_LISTENMULTIADDRESS" (replace "PORT" "9096" $all) }}
{{- end }}
{{- range $key, $value := .Values.env }}{{ $_ := set $env $key $value }}{{ end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "ipfs-cluster.labels" . | nindent 4 }}
data:
  start.sh: | {{- .Files.Get "scripts/start.sh" | nindent 4 }}
  kubo.sh: | {{- .Files.Get "scripts/kubo.sh" | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "ipfs-cluster.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.replicas }}
  # A peer that cannot start does not hold up the others. Updates still replace one at a time.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- include "ipfs-cluster.peerLabels" . | nindent 6 }}
  # Nothing in here depends on `replicas`, so that scaling restarts no peer.
  template:
    metadata:
      labels: {{- include "ipfs-cluster.peerLabels" . | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "ipfs-cluster.pod" . | nindent 6 }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      # A stop waits for the pins that are being made durable. It never drains.
      terminationGracePeriodSeconds: 60
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "ipfs-cluster.peerLabels" . | nindent 20 }}
        {{- end }}
      containers:
        - name: peer
          {{- include "ipfs-cluster.container" . | nindent 10 }}
          # The signal goes to the whole group, because a shell that waits for a command passes none on.
          command: [/usr/bin/tini, -g, --, /bin/sh, /scripts/start.sh{{ if .Values.public }}, --public{{ end }}]
          {{- with .Values.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          env:
            - name: CLUSTER_PEERNAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: DOMAIN, value: {{ include "ipfs-cluster.domain" . | quote }}}
            {{- if and ((.Values.resources).requests).memory (not ((.Values.resources).limits).memory) }}
            - name: MEMORY_KIB
              valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: 1Ki}}
            {{- end }}
            # For `kubectl exec … ipfs-cluster-ctl`.
            - name: CLUSTER_CREDENTIALS
              valueFrom: {secretKeyRef: {name: {{ include "ipfs-cluster.secret" . }}, key: credentials}}
            {{- range $key, $value := $env }}
            {{- /* Helm reads numbers as floats, and would print a million as 1e+06. */}}
            - {name: {{ quote $key }}, value: {{ ternary (int64 $value) $value (kindIs "float64" $value) | quote }}}
            {{- end }}
          ports:
            - {name: api, containerPort: 9094}
            - {name: proxy, containerPort: 9095}
            - {name: cluster, containerPort: 9096}
            - {name: pinning, containerPort: 9097}
            {{- if .Values.metrics.enabled }}
            - {name: metrics, containerPort: 8888}
            {{- end }}
          # A start can take long, such as the first one after an upgrade that converts the datastore.
          startupProbe:
            httpGet: {path: /health, port: api}
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: {path: /health, port: api}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /health/ready, port: api}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: cluster, mountPath: /data/ipfs-cluster}
            - {name: scripts, mountPath: /scripts, readOnly: true}
            - {name: secrets, mountPath: /secrets, readOnly: true}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
            - {name: tmp, mountPath: /tmp}
        {{- if .Values.kubo.enabled }}
        - name: kubo
          image: {{ quote .Values.kubo.image }}
          env:
            - {name: STORAGE_MAX, value: {{ quote .Values.kubo.storageMax }}}
            - {name: GATEWAY_IP, value: {{ ternary "127.0.0.1" (base $any) .Values.gateway.login | quote }}}
          resources: {{ toJson .Values.kubo.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: ipfs, mountPath: /data/ipfs}
            - {name: scripts, mountPath: /container-init.d/cluster.sh, subPath: kubo.sh, readOnly: true}
        {{- end }}
      volumes:
        - name: scripts
          configMap: {name: {{ $name }}}
        - name: secrets
          secret: {secretName: {{ include "ipfs-cluster.secret" . }}, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: cluster}
      spec: {{- include "ipfs-cluster.claim" (list .Values .Values.storage.size) | nindent 8 }}
    {{- if .Values.kubo.enabled }}
    - metadata: {name: ipfs}
      spec: {{- include "ipfs-cluster.claim" (list .Values .Values.kubo.size) | nindent 8 }}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "ipfs-cluster.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "ipfs-cluster.peerLabels" . | nindent 6 }}
