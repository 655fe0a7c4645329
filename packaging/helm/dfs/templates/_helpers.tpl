{{/* Templates that take a list get the chart's context first, and then the component's name.
The context of a further shard has its own Values, and a Prefix for the names of its components. */}}

{{/* All shards as JSON, each with Shard, Prefix and Values. Further ones inherit the settings of
shard 0, but not its numbers of servers: these change only with an operator's steps in that shard. */}}
{{- define "dfs.shards" -}}
{{- $all := list (dict "Shard" "0" "Prefix" "" "Values" .Values) }}
{{- $numbers := list }}
{{- range $own := .Values.shards }}
{{- $number := include "dfs.text" ($own.number | default 0) }}
{{- if or (not (regexMatch "^([1-9]|[1-3][0-9]|4[0-8])$" $number)) (has $number $numbers) }}
{{- fail "each entry of `shards` needs a `number` of its own, from 1 to 48" }}
{{- end }}
{{- if $.Values.externalMasters }}{{ fail "`shards` cannot be added to `externalMasters`: install them where those run" }}{{ end }}
{{- $numbers = append $numbers $number }}
{{- $defaults := dict "masters" (dict "ids" (list 1 2 3)) "chunkservers" (dict "replicas" 3) }}
{{- $values := mergeOverwrite (deepCopy $.Values) $defaults (pick $own "masters" "chunkservers") }}
{{- $_ := set $values "region" $own.region }}
{{- $all = append $all (dict "Shard" $number "Prefix" (printf "shard%s-" $number) "Values" $values) }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{- define "dfs.name" -}}
{{ (first .).Release.Name }}-{{ (first .).Prefix | default "" }}{{ index . 1 }}
{{- end }}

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
{{- $before := lookup "apps/v1" "StatefulSet" $top.Release.Namespace (include "dfs.name" .) }}
{{- if $before }}{{ (first $before.spec.volumeClaimTemplates).spec.resources.requests.storage }}
{{- else }}{{ include "dfs.text" (index $top.Values (print (index . 1) "s")).size }}
{{- end }}
{{- end }}

{{- define "dfs.selector" -}}
app.kubernetes.io/name: dfs
app.kubernetes.io/instance: {{ (first .).Release.Name }}
app.kubernetes.io/component: {{ (first .).Prefix | default "" }}{{ index . 1 }}
{{- end }}

{{- define "dfs.metadata" -}}
name: {{ include "dfs.name" . }}
labels: {{- include "dfs.selector" . | nindent 2 }}
{{- end }}

{{/* The address of a StatefulSet's pods, after their number. */}}
{{- define "dfs.domain" -}}
{{- $top := first . -}}
.{{ include "dfs.name" . }}.{{ $top.Release.Namespace }}.svc.{{ $top.Values.clusterDomain }}
{{- end }}

{{- define "dfs.masters" -}}
{{- $addresses := list }}
{{- range $at, $_ := .Values.masters.ids }}
{{- $addresses = append $addresses (printf "%s-%d%s:7001" (include "dfs.name" (list $ "master")) $at (include "dfs.domain" (list $ "master"))) }}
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
  {{- if (first .).Prefix }}
  shard: {{ quote (first .).Shard }}
  {{- end }}
annotations:
  {{- $values := (first .).Values }}
  {{- $own := get (dict "master" $values.masters.config "chunkserver" $values.chunkservers.config) (index . 1) }}
  checksum/config: {{ list $own $values.clientConfig $values.cluster $values.listenHost (include "dfs.masters" (first .)) | toJson | sha256sum }}
  {{- if and $values.region (has (index . 1) (list "master" "chunkserver")) }}
  region: {{ include "dfs.text" $values.region | quote }}
  {{- end }}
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
