{{- if or .Values.settings .Values.denylists }}
# Gives the cluster its settings and its denylists. That restarts no peer.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "ipfs-cluster.name" . }}-settings
  labels: {{- include "ipfs-cluster.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  template:
    metadata:
      labels:
        {{- include "ipfs-cluster.labels" . | nindent 8 }}
        app.kubernetes.io/component: settings
    spec:
      {{- include "ipfs-cluster.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: settings
          {{- include "ipfs-cluster.container" . | nindent 10 }}
          command:
            - /usr/bin/tini
            - -g
            - --
            - /bin/sh
            - -c
            {{- /* In a command, Kubernetes replaces `$(NAME)` by a variable, and `$$` by `$`. */}}
            - | {{- .Files.Get "scripts/settings.sh" | replace "$" "$$" | nindent 14 }}
            - settings
            {{- range $key, $value := .Values.settings }}
            - {{ quote $key }}
            - {{ ternary $value (toJson $value) (kindIs "string" $value) | replace "$" "$$" | quote }}
            {{- end }}
          env:
            - {name: CLUSTER_HOST, value: "http://{{ include "ipfs-cluster.name" . }}-api:9094"}
            - {name: DENYLISTS, value: {{ join " " .Values.denylists | replace "$" "$$" | quote }}}
            - name: CLUSTER_CREDENTIALS
              valueFrom: {secretKeyRef: {name: {{ include "ipfs-cluster.secret" . }}, key: credentials}}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
{{- end }}
