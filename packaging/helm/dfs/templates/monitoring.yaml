{{- if .Values.monitoring.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {name: {{ .Release.Name }}, labels: {{ toJson .Values.monitoring.labels }}}
spec:
  jobLabel: dfs-job
  podTargetLabels: [shard]
  selector:
    matchLabels: {app.kubernetes.io/name: dfs, app.kubernetes.io/instance: {{ .Release.Name }}}
  podMetricsEndpoints: [{port: metrics}]
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: {{ .Release.Name }}, labels: {{ toJson .Values.monitoring.labels }}}
spec: {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
