{{- $mode := include "russet.mode" . }}
{{- if $mode }}
{{- $name := include "russet.name" . }}
{{- with (lookup "v1" "ConfigMap" .Release.Namespace $name).data }}
{{- if ne $mode (.mode | default "cluster") }}
{{- fail "mode cannot be changed: install a new release and migrate the data" }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "russet.metadata" (dict "root" .) | nindent 2 }}
data:
  mode: {{ $mode }}
  russet.conf: | {{- include "russet.config" . | nindent 4 }}
  {{- if eq $mode "cluster" }}
  {{- (.Files.Glob "files/join").AsConfig | nindent 2 }}
  {{- else if eq $mode "sentinel" }}
  sentinel.conf: | {{- include "russet.sentinelConfig" . | nindent 4 }}
  {{- (.Files.Glob "files/start-*").AsConfig | nindent 2 }}
  {{- end }}
---
# The environment of `russet pod`.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "russet.metadata" (dict "root" . "suffix" "-topology") | nindent 2 }}
data:
  SERVERS: {{ $name }}-%.{{ include "russet.domain" . }}:6379
  {{- if eq $mode "cluster" }}
  SHARDS: {{ quote .Values.shards }}
  REPLICAS: {{ quote .Values.replicasPerShard }}
  SPREAD_MASTERS: {{ ne .Values.spreadMasters false | quote }}
  {{- else if eq $mode "sentinel" }}
  {{- with (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-topology")).data }}
  {{- if ne .MASTER_NAME $.Values.sentinel.masterName }}{{ fail "sentinel.masterName cannot be changed" }}{{ end }}
  {{- end }}
  SERVER_COUNT: {{ include "russet.podCount" . | quote }}
  SENTINELS: {{ $name }}-sentinel-%.{{ include "russet.sentinelDomain" . }}:26379
  SENTINEL_COUNT: {{ quote .Values.sentinel.replicas }}
  MASTER_NAME: {{ quote .Values.sentinel.masterName }}
  {{- end }}
{{- end }}
