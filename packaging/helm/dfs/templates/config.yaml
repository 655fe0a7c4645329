{{- $common := printf "cluster = %q\nkey_file = \"/etc/dfs/key\"" (include "dfs.text" (.Values.cluster | default .Release.Name)) }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "dfs.metadata" (list . "config") | nindent 2 }}
data:
  client.toml: |
    {{- $common | nindent 4 }}
    masters = {{ include "dfs.masters" . }}
    {{- with (.Values.diskCache).size }}
    cache_dir = "/tmp/cache"
    cache_dir_bytes = {{ include "dfs.text" . | trimSuffix "i" | quote }}
    {{- end }}
    {{- .Values.clientConfig | nindent 4 }}
  {{- if not .Values.externalMasters }}
  master.toml: |
    {{- $common | nindent 4 }}
    listen = "{{ include "dfs.listenHost" $ }}:7001"
    metrics_listen = "{{ include "dfs.listenHost" $ }}:9100"
    data_dir = "/data/dfs"
    {{- range $at, $address := include "dfs.masters" . | fromJsonArray }}
    masters.{{ index $.Values.masters.ids $at }} = {{ quote $address }}
    {{- end }}
    {{- .Values.masters.config | nindent 4 }}
  ids: |
    {{ join " " .Values.masters.ids }}
  chunkserver.toml: |
    {{- $common | nindent 4 }}
    listen = "{{ include "dfs.listenHost" $ }}:7002"
    metrics_listen = "{{ include "dfs.listenHost" $ }}:9100"
    data_dirs = ["/data/dfs"]
    masters = {{ include "dfs.masters" . }}
    {{- if .Values.chunkservers.keysSecret }}
    keys_dir = "/keys"
    {{- end }}
    {{- if .Values.chunkservers.bucketsSecret }}
    buckets_dir = "/buckets"
    {{- end }}
    {{- .Values.chunkservers.config | nindent 4 }}
  ready.sh: {{ .Files.Get "files/ready.sh" | toJson }}
  zone.py: {{ .Files.Get "files/zone.py" | toJson }}
  {{- end }}
