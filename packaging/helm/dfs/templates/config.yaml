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
    {{- if .Values.kmsSecret }}
    kms_file = "/kms/kms.toml"
    {{- end }}
    {{- .Values.clientConfig | nindent 4 }}
  {{- if not .Values.externalMasters }}
  {{- range include "dfs.shards" . | fromJsonArray }}
  {{- $_ := set . "Release" $.Release }}
  {{- $ids := .Values.masters.ids }}
  {{- $server := $common }}
  {{- if .Prefix }}
  {{- $server = printf "%s\nshard = %s" $server .Shard }}
  {{ .Prefix }}client.toml: |
    {{- $server | nindent 4 }}
    masters = {{ include "dfs.masters" . }}
  {{- end }}
  {{- with .Values.region }}
  {{- $server = printf "%s\nregion = %q" $server (include "dfs.text" .) }}
  {{- end }}
  {{ .Prefix }}master.toml: |
    {{- $server | nindent 4 }}
    listen = "{{ include "dfs.listenHost" $ }}:7001"
    metrics_listen = "{{ include "dfs.listenHost" $ }}:9100"
    data_dir = "/data/dfs"
    {{- range $at, $address := include "dfs.masters" . | fromJsonArray }}
    masters.{{ index $ids $at }} = {{ quote $address }}
    {{- end }}
    {{- .Values.masters.config | nindent 4 }}
  {{ .Prefix }}ids: |
    {{ join " " .Values.masters.ids }}
  {{ .Prefix }}chunkserver.toml: |
    {{- $server | nindent 4 }}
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
    {{- if .Values.kmsSecret }}
    kms_file = "/kms/kms.toml"
    {{- end }}
    {{- .Values.chunkservers.config | nindent 4 }}
  {{- end }}
  ready.sh: {{ .Files.Get "files/ready.sh" | toJson }}
  zone.py: {{ .Files.Get "files/zone.py" | toJson }}
  {{- end }}
