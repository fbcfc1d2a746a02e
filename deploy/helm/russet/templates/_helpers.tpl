{{/*
Names, labels and sizes. `helm upgrade --reuse-values` omits the defaults of values that were added after the installed
chart, so all templates tolerate their absence.
*/}}

{{- define "russet.name" -}}
{{- $chart := .Values.nameOverride | default "russet" -}}
{{- $name := ternary .Release.Name (printf "%s-%s" .Release.Name $chart) (contains $chart .Release.Name) -}}
{{ .Values.fullnameOverride | default $name | trunc (ternary 43 50 (eq (include "russet.mode" .) "sentinel")) | trimSuffix "-" }}
{{- end }}

{{/* Empty if the chart is disabled. */}}
{{- define "russet.mode" -}}
{{ if ne .Values.enabled false }}{{ .Values.mode | default "cluster" }}{{ end }}
{{- end }}

{{/* The pods' proxy port. Empty if they have none. */}}
{{- define "russet.proxyPort" -}}
{{- $mode := include "russet.mode" . -}}
{{- if and $mode (.Values.proxy).enabled -}}
{{- if eq $mode "sentinel" }}{{ fail "proxy.enabled requires mode=cluster; to give a Sentinel group one address, set relay.enabled" }}{{ end -}}
{{- if ne $mode "cluster" }}{{ fail "proxy.enabled requires mode=cluster" }}{{ end -}}
6380
{{- end -}}
{{- end }}

{{/* Empty unless the release has relays. */}}
{{- define "russet.hasRelay" -}}
{{- $mode := include "russet.mode" . -}}
{{- if and $mode (.Values.relay).enabled -}}
{{- if ne $mode "sentinel" }}{{ fail "relay.enabled requires mode=sentinel; to give a cluster one address, set proxy.enabled" }}{{ end -}}
true
{{- end -}}
{{- end }}

{{- define "russet.podCount" -}}
{{- $shard := add1 .Values.replicasPerShard -}}
{{ get (dict "standalone" 1 "sentinel" $shard "cluster" (mul .Values.shards $shard)) (include "russet.mode" .) }}
{{- end }}

{{/* What follows a pod's name in its host name. */}}
{{- define "russet.domain" -}}
{{ include "russet.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "russet.sentinelDomain" -}}
{{ include "russet.name" . }}-sentinel.{{ .Release.Namespace }}.svc
{{- end }}

{{/* A StatefulSet's selector is immutable: a further label here would break upgrades. */}}
{{- define "russet.selector" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default "russet" | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "russet.sentinelSelector" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default "russet" }}-sentinel
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "russet.relaySelector" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default "russet" }}-relay
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "russet.invalidatorSelector" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default "russet" }}-invalidator
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Takes the context as `root`, and optionally a `suffix` of the name, `labels` and `annotations`. */}}
{{- define "russet.metadata" -}}
{{- $root := .root -}}
{{- $own := dict "app.kubernetes.io/managed-by" $root.Release.Service "app.kubernetes.io/version" $root.Chart.AppVersion -}}
{{- $_ := set $own "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_") -}}
name: {{ include "russet.name" $root }}{{ .suffix }}
labels: {{- merge (include "russet.selector" $root | fromYaml) $own (.labels | default dict) ($root.Values.commonLabels | default dict) | toYaml | nindent 2 }}
{{- with merge dict (.annotations | default dict) ($root.Values.commonAnnotations | default dict) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
