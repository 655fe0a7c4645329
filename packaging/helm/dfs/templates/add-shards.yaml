{{- if .Values.shards }}
# Tells shard 0 of the others. For a known shard that changes nothing but its masters' addresses.
{{- $this := list . "add-shards" }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "dfs.metadata" $this | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 6
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      containers:
        - name: dfs
          {{- include "dfs.image" . | nindent 10 }}
          {{- include "dfs.confined" . | nindent 10 }}
          command:
            - bash
            - -ec
            - |
              {{- range rest (include "dfs.shards" . | fromJsonArray) }}
              {{- $_ := set . "Release" $.Release }}
              dfs shard add --timeout 120 {{ .Shard }} {{ include "dfs.masters" . | fromJsonArray | join " " }}
              {{- end }}
          {{- include "dfs.env" . | nindent 10 }}
          {{- include "dfs.mounts" . | nindent 10 }}
      {{- include "dfs.pod" . | nindent 6 }}
{{- end }}
