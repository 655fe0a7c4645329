{{- if .Values.csi.enabled }}
{{- $csi := .Values.csi }}
{{- $this := list . "csi-controller" }}
{{- $hasSnapshots := and $csi.sidecars.snapshotter (.Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1") }}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: {{ $csi.name }}}
spec:
  attachRequired: false # the driver itself keeps a ReadWriteOnce volume to one node
  fsGroupPolicy: File
{{- with $csi.storageClass }}
{{- if .name }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: {{ .name }}}
provisioner: {{ $csi.name }}
reclaimPolicy: {{ .reclaimPolicy }}
allowVolumeExpansion: true
mountOptions: {{ toJson .mountOptions }}
{{- with .parameters }}
parameters:
  {{- range $name, $value := . }}
  {{ $name }}: {{ include (eq $name "mode" | ternary "dfs.mode" "dfs.text") $value | quote }}
  {{- end }}
{{- end }}
{{- if $hasSnapshots }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata: {name: {{ .name }}}
driver: {{ $csi.name }}
deletionPolicy: {{ .reclaimPolicy }}
{{- end }}
{{- end }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "dfs.metadata" $this | nindent 2 }}
spec:
  strategy: {type: Recreate} # two must not work on one volume
  selector:
    matchLabels: {{- include "dfs.selector" $this | nindent 6 }}
  template:
    metadata: {{- include "dfs.podMetadata" $this | nindent 6 }}
    spec:
      serviceAccountName: {{ .Release.Name }}-csi-controller
      containers:
        - name: dfs
          {{- include "dfs.image" . | nindent 10 }}
          {{- include "dfs.confined" . | nindent 10 }}
          args: [csi, run, --role=controller, --name={{ $csi.name }}, --root={{ $csi.root }}, --endpoint=/tmp/csi.sock]
          resources: {requests: {cpu: 50m, memory: 128Mi}}
          {{- include "dfs.mounts" . | nindent 10 }}
        {{- range $name, $image := $csi.sidecars }}
        {{- if and $image (or $hasSnapshots (ne $name "snapshotter")) }}
        - name: {{ $name }}
          image: {{ $image }}
          {{- include "dfs.confined" $ | nindent 10 }}
            runAsUser: 0 # as the owner of the socket
          args: [--csi-address=/socket/csi.sock, --timeout=60s{{ if eq $name "resizer" }}, --handle-volume-inuse-error=false{{ end }}]
          volumeMounts: [{name: tmp, mountPath: /socket}]
        {{- end }}
        {{- end }}
      {{- include "dfs.pod" . | nindent 6 }}
{{- end }}
