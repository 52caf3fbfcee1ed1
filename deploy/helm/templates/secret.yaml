{{- if not .Values.existingSecret }}
{{- $name := include "ipfs-cluster.name" . }}
{{- $saved := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "ipfs-cluster.labels" . | nindent 4 }}
  # The volumes outlive the release too.
  annotations: {helm.sh/resource-policy: keep}
# Without `lookup`, as in `helm template`, each rendering has another secret. Applying it would split the cluster.
immutable: true
data:
  secret: {{ $saved.secret | default (randBytes 32 | sha256sum | b64enc) | quote }}
  credentials: {{ $saved.credentials | default (printf "admin:%s" (randAlphaNum 32) | b64enc) | quote }}
{{- end }}
