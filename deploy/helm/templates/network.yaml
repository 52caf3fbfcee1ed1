{{- $name := include "ipfs-cluster.name" . }}
# The DNS names of the peers.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "ipfs-cluster.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Peers connect to each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "ipfs-cluster.peerLabels" . | nindent 4 }}
  ports:
    - {name: cluster, port: 9096}
    {{- if .Values.metrics.enabled }}
    - {name: metrics, port: 8888}
    {{- end }}
---
# One address for clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-api
  labels: {{- include "ipfs-cluster.labels" . | nindent 4 }}
spec:
  selector: {{- include "ipfs-cluster.peerLabels" . | nindent 4 }}
  ports:
    - {name: api, port: 9094}
    - {name: proxy, port: 9095}
    - {name: pinning, port: 9097}
    - {name: gateway, port: 8080}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "ipfs-cluster.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "ipfs-cluster.peerLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The other peers, and the jobs.
    - from:
        - podSelector:
            matchLabels: {{- include "ipfs-cluster.labels" . | nindent 14 }}
      ports: [{port: 9094}, {port: 9096}]
    {{- /* A rule with an empty `from` would admit everybody. */}}
    {{- with .Values.networkPolicy.clients }}
    - from: {{ toJson . }}
      ports: [{port: 9094}, {port: 9095}, {port: 9097}, {port: 8080}]
    {{- end }}
    {{- with and .Values.metrics.enabled .Values.networkPolicy.scrapers }}
    - from: {{ toJson . }}
      ports: [{port: 8888}]
    {{- end }}
    {{- if or .Values.public .Values.kubo.enabled }}
    - ports: [{port: 4001, protocol: TCP}, {port: 4001, protocol: UDP}]
    {{- end }}
{{- end }}
