{{- range $role, $port := dict "web" 8080 "s3" 9000 "search" 7020 }}
{{- $this := list $ $role }}
{{- $own := index $.Values $role }}
{{- $kmsSecret := and (eq $role "s3") $.Values.kmsSecret }}
{{- if $own.replicas }}
{{- if and (eq $role "web") (not $own.tlsSecret) (not (contains "--proxy" (toJson $own.args))) }}
{{- fail "the web gateway needs HTTPS: set web.tlsSecret, or add --proxy=NETWORK to web.args" }}
{{- end }}
{{- if and (eq $role "s3") (not $own.tlsSecret) (not (contains "--trusted-proxy" (toJson $own.args))) }}
{{- fail "the S3 gateway needs HTTPS: set s3.tlsSecret, or add --trusted-proxy=NETWORK to s3.args" }}
{{- end }}
{{- if ne $role "search" }}
---
apiVersion: v1
kind: Service
metadata: {{- include "dfs.metadata" $this | nindent 2 }}
spec:
  selector: {{- include "dfs.selector" $this | nindent 4 }}
  ports: [{name: {{ $role }}, port: {{ $port }}}]
---
{{ include "dfs.budget" $this }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "dfs.metadata" $this | nindent 2 }}
spec:
  replicas: {{ $own.replicas }}
  selector:
    matchLabels: {{- include "dfs.selector" $this | nindent 6 }}
  template:
    metadata: {{- include "dfs.podMetadata" $this | nindent 6 }}
    spec:
      {{- include "dfs.user" $ | nindent 6 }}
      containers:
        - name: dfs
          {{- include "dfs.image" $ | nindent 10 }}
          {{- include "dfs.confined" $ | nindent 10 }}
          args:
            - {{ $role }}
            - run
            - --listen={{ include "dfs.listenHost" $ }}:{{ $port }}
            - --metrics-listen={{ include "dfs.listenHost" $ }}:9100
            {{- if eq $role "search" }}
            - --index=/tmp/index
            - --advertise=[$(ADDRESS)]:{{ $port }}
            {{- end }}
            {{- if $own.tlsSecret }}
            - --tls-cert=/tls/tls.crt
            - --tls-key=/tls/tls.key
            {{- end }}
            {{- range $own.args }}
            - {{ kindIs "string" . | ternary . (toJson .) | quote }}
            {{- end }}
          {{- include "dfs.env" $ | nindent 10 }}
            - {name: ADDRESS, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          ports: [{name: main, containerPort: {{ $port }}}, {name: metrics, containerPort: 9100}]
          resources: {{ toJson $own.resources }}
          {{- include "dfs.alive" $ | nindent 10 }}
          readinessProbe: {tcpSocket: {port: main}}
          {{- include "dfs.mounts" $ | nindent 10 }}
            {{- if $own.tlsSecret }}
            - {name: tls, mountPath: /tls}
            {{- end }}
            {{- if $kmsSecret }}
            - {name: kms, mountPath: /kms, readOnly: true}
            {{- end }}
      {{- include "dfs.pod" $ | nindent 6 }}
        {{- with $kmsSecret }}
        - {name: kms, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
        {{- with $own.tlsSecret }}
        - {name: tls, secret: {secretName: {{ . }}, defaultMode: 0440}}
        {{- end }}
{{- end }}
{{- end }}
