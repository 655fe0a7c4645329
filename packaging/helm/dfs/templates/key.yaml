{{- if and .Values.externalMasters (not (and .Values.keySecret .Values.cluster)) }}
{{- fail "a cluster outside needs its name in `cluster`, and a Secret with its key in `keySecret`" }}
{{- end }}
{{- if not .Values.keySecret }}
{{- $before := lookup "v1" "Secret" .Release.Namespace (print .Release.Name "-key") }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "dfs.metadata" (list . "key") | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
data:
  key: {{ dig "data" "key" (randBytes 32 | sha256sum | b64enc) $before }}
{{- end }}
