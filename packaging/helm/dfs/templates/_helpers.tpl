{{/* Templates that take a list get the chart's context first, and then the component's name. */}}

{{/* A value as text. Helm reads numbers as floats, and would print 1000000 as 1e+06. */}}
{{- define "dfs.text" -}}
{{- if not (kindIs "float64" .) }}{{ . }}
{{- else if eq (floor .) . }}{{ int64 . }}
{{- else }}{{ fail (printf "YAML has read a value as the number %v: put it in quotes" .) }}
{{- end }}
{{- end }}

{{/* YAML reads 0770 as 504, and 770 as 770. The reading counts that gives the owner all rights. */}}
{{- define "dfs.mode" -}}
{{- if kindIs "float64" . }}
{{- $readings := list }}
{{- range list (printf "%d" (int64 .)) (printf "%04o" (int64 .)) }}
{{- if regexMatch "^[0-7]?7[0-7][0-7]$" . }}{{ $readings = append $readings . }}{{ end }}
{{- end }}
{{- if ne (len $readings) 1 }}{{ fail "put csi.storageClass.parameters.mode in quotes, as in \"0550\"" }}{{ end }}
{{- first $readings }}
{{- else }}{{ . }}
{{- end }}
{{- end }}

{{- define "dfs.listenHost" -}}
{{ .Values.listenHost | default "[::]" }}
{{- end }}

{{/* Further variables may follow. */}}
{{- define "dfs.env" -}}
env:
  {{- if .Values.caConfigMap }}
  - {name: SSL_CERT_FILE, value: /etc/dfs/ca.crt}
  {{- end }}
  {{- range .Values.env }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* Kubernetes refuses any change of a StatefulSet's claims, so one that exists keeps its size. */}}
{{- define "dfs.claimSize" -}}
{{- $top := first . }}
{{- $before := lookup "apps/v1" "StatefulSet" $top.Release.Namespace (print $top.Release.Name "-" (index . 1)) }}
{{- if $before }}{{ (first $before.spec.volumeClaimTemplates).spec.resources.requests.storage }}
{{- else }}{{ include "dfs.text" (index $top.Values (print (index . 1) "s")).size }}
{{- end }}
{{- end }}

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
image: {{ required "set image.repository: see docs/operate/kubernetes.md" .Values.image.repository }}:{{ include "dfs.text" (.Values.image.tag | default .Chart.AppVersion) }}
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
  checksum/config: {{ list $own $values.clientConfig $values.cluster $values.listenHost (include "dfs.masters" (first .)) | toJson | sha256sum }}
  {{- if and ($values.diskCache).size (not (has (index . 1) (list "master" "chunkserver"))) }}
  checksum/disk-cache: {{ toJson $values.diskCache.size | sha256sum }}
  {{- end }}
  kubectl.kubernetes.io/default-container: dfs
{{- end }}

{{/* The end of a pod's spec. Further volumes may follow. */}}
{{- define "dfs.pod" -}}
{{- $secrets := list }}
{{- range .Values.image.pullSecrets }}
{{- $secrets = append $secrets (ternary (dict "name" .) . (kindIs "string" .)) }}
{{- end -}}
imagePullSecrets: {{ toJson $secrets }}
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
        {{- with .Values.caConfigMap }}
        - configMap: {name: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
        {{- end }}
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
