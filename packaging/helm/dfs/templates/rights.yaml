{{- $look := list "get" "list" "watch" }}
{{- $change := concat $look (list "update" "patch") }}
{{- $rules := dict }}
{{- if not .Values.externalMasters }}
{{- $_ := set $rules "chunkserver" (list (list "" "nodes" (list "get"))) }}
{{- end }}
{{- if .Values.csi.enabled }}
{{- $_ := set $rules "csi-controller" (list
  (list "" "persistentvolumes" (concat $change (list "create" "delete")))
  (list "" "persistentvolumeclaims persistentvolumeclaims/status" $change)
  (list "" "events" (append $change "create"))
  (list "storage.k8s.io" "storageclasses volumeattributesclasses" $look)
  (list "snapshot.storage.k8s.io" "volumesnapshotclasses" $look)
  (list "snapshot.storage.k8s.io" "volumesnapshots volumesnapshotcontents volumesnapshotcontents/status" $change)) }}
{{- end }}
{{- range $account, $own := $rules }}
{{- $name := printf "%s-%s-%s" $.Release.Namespace $.Release.Name $account }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "dfs.metadata" (list $ $account) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $name }}}
rules:
  {{- range $own }}
  - {apiGroups: [{{ quote (first .) }}], resources: {{ splitList " " (index . 1) | toJson }}, verbs: {{ toJson (last .) }}}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $name }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $.Release.Name }}-{{ $account }}, namespace: {{ $.Release.Namespace }}}]
{{- end }}
