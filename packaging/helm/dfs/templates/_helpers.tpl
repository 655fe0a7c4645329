{{/* Templates that take a list get the chart's context first, and then the component's name. */}}

{{- define "dfs.selector" -}}
app.kubernetes.io/name: dfs
app.kubernetes.io/instance: {{ (first .).Release.Name }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{- define "dfs.metadata" -}}
name: {{ (first .).Release.Name }}-{{ index . 1 }}
labels: {{- include "dfs.selector" . | nindent 2 }}
{{- end }}

{{/* The address of a StatefulSet's pods, after their number. */}}
{{- define "dfs.domain" -}}
{{- $top := first . -}}
.{{ $top.Release.Name }}-{{ index . 1 }}.{{ $top.Release.Namespace }}.svc.{{ $top.Values.clusterDomain }}
{{- end }}

{{- define "dfs.masters" -}}
{{- $addresses := list }}
{{- range $at, $_ := .Values.masters.ids }}
{{- $addresses = append $addresses (printf "%s-master-%d%s:7001" $.Release.Name $at (include "dfs.domain" (list $ "master"))) }}
{{- end }}
{{- .Values.externalMasters | default $addresses | toJson }}
{{- end }}

{{- define "dfs.image" -}}
image: {{ required "set image.repository: see docs/operate/kubernetes.md" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{/* Pods are replaced when their configuration changes, but not for a master's new id: the other
masters are needed then. */}}
{{- define "dfs.podMetadata" -}}
labels:
  {{- include "dfs.selector" . | nindent 2 }}
  dfs-job: dfs-{{ index . 1 }}{{ if has (index . 1) (list "master" "chunkserver") }}s{{ end }}
annotations:
  {{- $values := (first .).Values }}
  {{- $own := get (dict "master" $values.masters.config "chunkserver" $values.chunkservers.config) (index . 1) }}
  checksum/config: {{ list $own $values.clientConfig $values.cluster (include "dfs.masters" (first .)) | toJson | sha256sum }}
  kubectl.kubernetes.io/default-container: dfs
{{- end }}

{{/* The end of a pod's spec. Further volumes may follow. */}}
{{- define "dfs.pod" -}}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
enableServiceLinks: false
volumes:
  - name: config
    projected:
      defaultMode: 0440
      sources:
        - configMap: {name: {{ .Release.Name }}-config}
        - secret:
            name: {{ .Values.keySecret | default (print .Release.Name "-key") }}
            items: [{key: key, path: key}]
  - {name: tmp, emptyDir: {}}
{{- end }}

{{/* Further mounts may follow. */}}
{{- define "dfs.mounts" -}}
volumeMounts:
  - {name: config, mountPath: /etc/dfs, readOnly: true}
  - {name: tmp, mountPath: /tmp}
{{- end }}

{{- define "dfs.user" -}}
automountServiceAccountToken: false
securityContext:
  runAsNonRoot: true
  runAsUser: 7000
  runAsGroup: 7000
  fsGroup: 7000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "dfs.confined" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "dfs.alive" -}}
startupProbe: {httpGet: {path: /health, port: metrics}, periodSeconds: 2, timeoutSeconds: 10, failureThreshold: 900}
livenessProbe: {httpGet: {path: /health, port: metrics}, periodSeconds: 20, timeoutSeconds: 15, failureThreshold: 6}
{{- end }}

{{- define "dfs.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "dfs.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "dfs.selector" . | nindent 6 }}
{{- end }}
