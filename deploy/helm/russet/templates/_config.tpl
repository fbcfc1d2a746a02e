{{/* The configuration files. */}}

{{- define "russet.config" -}}
include /etc/russet/secret/password.conf
{{- if .Values.auth.users }}
{{- /* A pattern may match nothing: pods that predate the first user read this file too, but lack the mount. */}}
include /etc/russet/users/server*.conf
{{- end }}
{{- if eq (include "russet.mode" .) "cluster" }}
cluster-enabled yes
cluster-bus-require-auth yes
{{- if (.Values.serviceMesh).enabled }}
cluster-fail-on-refused no
{{- end }}
{{- if .Values.tls.existingSecret }}
tls-cluster yes
cluster-preferred-endpoint-type hostname
{{- end }}
{{- end }}
{{- with include "russet.proxyPort" . }}
{{ if $.Values.tls.existingSecret }}tls-{{ end }}proxy-port {{ . }}
{{- if $.Values.proxy.splitTransactions }}
proxy-split-transactions yes
{{- end }}
{{- end }}
{{ ternary "appendonly yes" `save ""` (ne .Values.persistence.enabled false) }}
maxmemory {{ .Values.maxmemory }}
shutdown-timeout 30
{{ include "russet.listeners" (dict "tls" .Values.tls "port" 6379) }}
{{ .Values.config }}
{{- end }}

{{- define "russet.sentinelConfig" -}}
{{ include "russet.listeners" (dict "tls" .Values.tls "port" 26379) }}
{{- with .Values.sentinel }}
sentinel resolve-hostnames yes
sentinel announce-hostnames yes
sentinel down-after-milliseconds {{ .masterName }} {{ int .downAfterMilliseconds }}
sentinel failover-timeout {{ .masterName }} {{ int .failoverTimeout }}
{{ .config }}
{{- end }}
{{- end }}

{{/* The lines of the invalidator's file that name this release's cache. */}}
{{- define "russet.invalidatorCache" -}}
{{- $name := include "russet.name" . -}}
{{- $mode := include "russet.mode" . -}}
{{- $addresses := list -}}
{{- if eq $mode "sentinel" -}}
master_name = {{ toJson .Values.sentinel.masterName }}
{{ range until (int .Values.sentinel.replicas) -}}
{{- $addresses = append $addresses (printf "%s-sentinel-%d.%s:26379" $name . (include "russet.sentinelDomain" $)) -}}
{{- end -}}
{{- else -}}
{{- range until (ternary 3 1 (eq $mode "cluster")) -}}
{{- $addresses = append $addresses (printf "%s-%d.%s:6379" $name . (include "russet.domain" $)) -}}
{{- end -}}
{{- end -}}
cache = {{ toJson $addresses }}
{{- end }}

{{- define "russet.listeners" -}}
http-port 9121
http-bind * -::*
{{- if .tls.existingSecret }}
port 0
tls-port {{ .port }}
http-tls yes
tls-replication yes
tls-cert-file /etc/russet/tls/tls.crt
tls-key-file /etc/russet/tls/tls.key
tls-ca-cert-file /etc/russet/tls/ca.crt
tls-auth-clients {{ ternary "yes" "no" .tls.authClients }}
tls-auto-reload-interval 60
{{- end }}
{{- end }}

{{/* Takes `users`, and optionally `rules` that replace theirs. */}}
{{- define "russet.users" -}}
{{- range $name, $user := .users }}
user {{ $name }} on #{{ $user.passwordHash | default (sha256sum ($user.password | default "")) }} {{ $.rules | default $user.rules }}
{{- end }}
{{- end }}
