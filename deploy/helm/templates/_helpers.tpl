{{/* The name of the stateful set. The labels of its pods add 11 characters, and can have 63. */}}
{{- define "ipfs-cluster.name" -}}
{{- $name := ternary .Release.Name (printf "%s-ipfs-cluster" .Release.Name) (contains "ipfs-cluster" .Release.Name) -}}
{{- if gt (len $name) 52 }}{{ fail (printf "the name %s has more than 52 characters: choose a shorter release name" $name) }}{{ end -}}
{{- $name -}}
{{- end }}

{{/* The DNS name of a peer is that of its pod, followed by this. */}}
{{- define "ipfs-cluster.domain" -}}
{{ include "ipfs-cluster.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "ipfs-cluster.secret" -}}
{{ .Values.existingSecret | default (include "ipfs-cluster.name" .) | quote }}
{{- end }}

{{- define "ipfs-cluster.labels" -}}
app.kubernetes.io/name: ipfs-cluster
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ipfs-cluster.peerLabels" -}}
{{ include "ipfs-cluster.labels" . }}
app.kubernetes.io/component: peer
{{- end }}

{{/* What the pods of the peers and of the drain have in common. */}}
{{- define "ipfs-cluster.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 100
  fsGroup: 100
  # Otherwise each start changes the owner of every file.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- define "ipfs-cluster.container" -}}
image: {{ required "the value `image` is missing: build deploy/Dockerfile, push the image, and pass --set image=NAME:TAG" .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The spec of a volume claim, from a list of the values and the size. */}}
{{- define "ipfs-cluster.claim" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ last . | quote }}}}
{{- with (first .).storage.className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}
