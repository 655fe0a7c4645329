# A place for `kubectl exec deploy/{{ .Release.Name }}-admin -- dfs status`. Its commands act as root.
{{- $this := list . "admin" }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "dfs.metadata" $this | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "dfs.selector" $this | nindent 6 }}
  template:
    metadata: {{- include "dfs.podMetadata" $this | nindent 6 }}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      containers:
        - name: dfs
          {{- include "dfs.image" . | nindent 10 }}
          {{- include "dfs.confined" . | nindent 10 }}
          command: [sleep, infinity]
          workingDir: /tmp
          {{- include "dfs.env" . | nindent 10 }}
          {{- include "dfs.mounts" . | nindent 10 }}
            {{- if .Values.kmsSecret }}
            - {name: kms, mountPath: /kms, readOnly: true}
            {{- end }}
      {{- include "dfs.pod" . | nindent 6 }}
        {{- with .Values.kmsSecret }}
        - {name: kms, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
