{{- if .Values.csi.enabled }}
{{- $csi := .Values.csi }}
{{- range $role := list "node" "mounts" }}
{{- $this := list $ (print "csi-" $role) }}
{{- $caches := and ($.Values.diskCache).size (eq $role "mounts") }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "dfs.metadata" $this | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "dfs.selector" $this | nindent 6 }}
  {{- if eq $role "mounts" }}
  updateStrategy: # the new pod holds all mounts open before the old one ends
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  {{- end }}
  template:
    metadata: {{- include "dfs.podMetadata" $this | nindent 6 }}
    spec:
      automountServiceAccountToken: false
      priorityClassName: system-node-critical # it ends after the pods that use it
      hostPID: true # to see the groups of the programs that call a mount
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      nodeSelector: {{ toJson $csi.nodeSelector }}
      tolerations: [{operator: Exists}]
      containers:
        - name: dfs
          {{- include "dfs.image" $ | nindent 10 }}
          securityContext: {privileged: true}
          args:
            - csi
            - run
            - --role={{ $role }}
            - --name={{ $csi.name }}
            - --node-id=$(NODE)
            - --state={{ $csi.kubeletDir }}/plugins/{{ $csi.name }}
            - --ready-file=/tmp/ready
            {{- if eq $role "node" }}
            - --endpoint={{ $csi.kubeletDir }}/plugins_registry/{{ $csi.name }}.sock
            {{- end }}
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          resources: {requests: {cpu: 50m, memory: 128Mi}}
          readinessProbe: {exec: {command: [test, -e, /tmp/ready]}, periodSeconds: 5, timeoutSeconds: 10}
          {{- include "dfs.mounts" $ | nindent 10 }}
            - name: kubelet
              mountPath: {{ $csi.kubeletDir }}
              mountPropagation: {{ ternary "Bidirectional" "HostToContainer" (eq $role "node") }}
            {{- if $caches }}
            - {name: cache, mountPath: /tmp/cache}
            {{- end }}
      {{- include "dfs.pod" $ | nindent 6 }}
        - {name: kubelet, hostPath: {path: {{ $csi.kubeletDir }}, type: Directory}}
        {{- if $caches }}
        - name: cache
          hostPath: {path: {{ $.Values.diskCache.hostPath | default "/var/cache/dfs-csi" | quote }}, type: DirectoryOrCreate}
        {{- end }}
{{- end }}
{{- end }}
