# Runs before Helm changes the stateful set. Unless it succeeds, Helm changes nothing.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "ipfs-cluster.name" . }}-drain
  labels: {{- include "ipfs-cluster.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        {{- include "ipfs-cluster.labels" . | nindent 8 }}
        app.kubernetes.io/component: drain
    spec:
      {{- include "ipfs-cluster.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: drain
          {{- include "ipfs-cluster.container" . | nindent 10 }}
          command:
            - /usr/bin/tini
            - -g
            - --
            - /bin/sh
            - -c
            {{- /* In a command, Kubernetes replaces `$(NAME)` by a variable, and `$$` by `$`. */}}
            - | {{- .Files.Get "scripts/drain.sh" | replace "$" "$$" | nindent 14 }}
          env:
            - {name: REPLICAS, value: {{ quote .Values.replicas }}}
            - {name: DOMAIN, value: {{ include "ipfs-cluster.domain" . | quote }}}
            - name: CLUSTER_CREDENTIALS
              valueFrom: {secretKeyRef: {name: {{ include "ipfs-cluster.secret" . }}, key: credentials}}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
