{{- define "russet.name" -}}
{{ ternary .Release.Name (printf "%s-russet" .Release.Name) (contains "russet" .Release.Name) | trunc 50 | trimSuffix "-" }}
{{- end }}

{{- define "russet.podCount" -}}
{{ mul .Values.shards (add1 .Values.replicasPerShard) }}
{{- end }}

{{- define "russet.selector" -}}
app.kubernetes.io/name: russet
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "russet.labels" -}}
{{ include "russet.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* Pod settings of both the nodes and the Job. */}}
{{- define "russet.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: { fsGroup: 1000, runAsNonRoot: true, runAsUser: 1000, seccompProfile: { type: RuntimeDefault } }
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
volumes:
  - name: node
    configMap: { name: {{ include "russet.name" . }} }
  - name: secret
    secret: { secretName: {{ .Values.auth.existingSecret | default (include "russet.name" .) | quote }} }
  {{- with .Values.tls.existingSecret }}
  - name: tls
    secret: { secretName: {{ quote . }} }
  {{- end }}
{{- end }}

{{/* Container settings of both. They end with volumeMounts, which the nodes extend. */}}
{{- define "russet.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
volumeMounts:
  - { name: node, mountPath: /etc/russet/node }
  - { name: secret, mountPath: /etc/russet/secret }
  {{- if .Values.tls.existingSecret }}
  - { name: tls, mountPath: /etc/russet/tls }
  {{- end }}
{{- end }}

{{- define "russet.config" -}}
include /etc/russet/secret/password.conf
cluster-enabled yes
cluster-bus-require-auth yes
appendonly yes
maxmemory {{ .Values.maxmemory }}
shutdown-timeout 30
http-port 9121
http-bind * -::*
{{- if .Values.tls.existingSecret }}
port 0
tls-port 6379
http-tls yes
tls-cluster yes
tls-replication yes
tls-cert-file /etc/russet/tls/tls.crt
tls-key-file /etc/russet/tls/tls.key
tls-ca-cert-file /etc/russet/tls/ca.crt
tls-auth-clients {{ ternary "yes" "no" .Values.tls.authClients }}
tls-auto-reload-interval 60
{{- end }}
{{ .Values.config }}
{{- end }}
