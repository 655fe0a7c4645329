{{- if not .Values.externalMasters }}
{{- range $shard := include "dfs.shards" . | fromJsonArray }}
{{- $_ := set $shard "Release" $.Release }}
{{- range $role, $own := dict "master" .Values.masters "chunkserver" .Values.chunkservers }}
{{- $this := list $shard $role }}
{{- $nodes := deepCopy ($own.nodeSelector | default dict) }}
{{- if and $shard.Values.region $.Values.regionLabel }}
{{- $_ := set $nodes $.Values.regionLabel (include "dfs.text" $shard.Values.region) }}
{{- end }}
{{- $isMaster := eq $role "master" }}
{{- $port := ternary 7001 7002 $isMaster }}
{{- $secrets := dict "keys" $own.keysSecret "buckets" $own.bucketsSecret "kms" (and (not $isMaster) $.Values.kmsSecret) }}
---
apiVersion: v1
kind: Service
metadata: {{- include "dfs.metadata" $this | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # the servers have to find each other to become ready
  selector: {{- include "dfs.selector" $this | nindent 4 }}
  ports: [{name: rpc, port: {{ $port }}}]
---
{{ include "dfs.budget" $this }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "dfs.metadata" $this | nindent 2 }}
spec:
  serviceName: {{ include "dfs.name" $this }}
  replicas: {{ if $isMaster }}{{ len $own.ids }}{{ else }}{{ $own.replicas }}{{ end }}
  podManagementPolicy: Parallel # for the start; upgrades go pod by pod
  selector:
    matchLabels: {{- include "dfs.selector" $this | nindent 6 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ include "dfs.claimSize" $this | quote }}}}
        {{- with $own.storageClass }}
        {{- if eq . $.Values.csi.storageClass.name }}{{ fail "the servers cannot keep their data in dfs itself" }}{{ end }}
        storageClassName: {{ . }}
        {{- end }}
  template:
    metadata: {{- include "dfs.podMetadata" $this | nindent 6 }}
    spec:
      {{- include "dfs.user" $ | nindent 6 }}
      terminationGracePeriodSeconds: 90
      nodeSelector: {{ toJson $nodes }}
      tolerations: {{ toJson $own.tolerations }}
      {{- if not $.Values.oneNode }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "dfs.selector" $this | nindent 18 }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ $shard.Values.chunkservers.zoneLabel }}
                labelSelector:
                  matchLabels: {{- include "dfs.selector" $this | nindent 20 }}
      {{- end }}
      {{- if not $isMaster }}
      serviceAccountName: {{ $.Release.Name }}-chunkserver
      initContainers:
        - name: zone
          {{- include "dfs.image" $ | nindent 10 }}
          {{- include "dfs.confined" $ | nindent 10 }}
          command: [sh, -c, 'python3 /etc/dfs/zone.py "$NODE" "$0" >/tmp/zone', {{ quote $own.zoneLabel }}]
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          {{- include "dfs.mounts" $ | nindent 10 }}
            - {name: account, mountPath: /account}
      {{- end }}
      containers:
        - name: dfs
          {{- include "dfs.image" $ | nindent 10 }}
          {{- include "dfs.confined" $ | nindent 10 }}
          command:
            - bash
            - -ec
            - |
              at=${POD##*-}
              {
                {{- if $isMaster }}
                read -ra ids </etc/dfs/{{ $shard.Prefix }}ids
                echo "id = ${ids[at]}"
                {{- else }}
                echo "id = $((at + 1))"
                cat /tmp/zone
                {{- end }}
                echo "advertise = \"$POD{{ include "dfs.domain" $this }}:{{ $port }}\""
                cat /etc/dfs/{{ $shard.Prefix }}{{ $role }}.toml
              } >/tmp/{{ $role }}.toml
              exec dfs {{ $role }} run --config /tmp/{{ $role }}.toml
          {{- include "dfs.env" $ | nindent 10 }}
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          ports: [{name: rpc, containerPort: {{ $port }}}, {name: metrics, containerPort: 9100}]
          resources: {{ toJson $own.resources }}
          {{- include "dfs.alive" $ | nindent 10 }}
          readinessProbe: {exec: {command: [bash, /etc/dfs/ready.sh]}, periodSeconds: 5, timeoutSeconds: 30}
          {{- include "dfs.mounts" $ | nindent 10 }}
            - {name: data, mountPath: /data}
            {{- range $name, $secret := $secrets }}
            {{- if $secret }}
            - {name: {{ $name }}, mountPath: /{{ $name }}, readOnly: true}
            {{- end }}
            {{- end }}
      {{- include "dfs.pod" $ | nindent 6 }}
        {{- range $name, $secret := $secrets }}
        {{- if $secret }}
        - {name: {{ $name }}, secret: {secretName: {{ quote $secret }}, defaultMode: 0440}}
        {{- end }}
        {{- end }}
        {{- if not $isMaster }}
        - name: account
          projected:
            sources: [{serviceAccountToken: {path: token}}, {configMap: {name: kube-root-ca.crt}}]
        {{- end }}
{{- end }}
{{- end }}
{{- end }}
