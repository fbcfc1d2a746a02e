{{- if and (include "russet.mode" .) (.Values.serviceMonitor).enabled }}
{{- $name := include "russet.name" . }}
{{- $waiver := `(?m)^\s*http-metrics-auth\s+no\s*$` }}
{{- $isWaived := regexMatch $waiver (.Values.config | default "") }}
{{- if eq (include "russet.mode" .) "sentinel" }}
{{- $isWaived = and $isWaived (regexMatch $waiver (.Values.sentinel.config | default "")) }}
{{- end }}
{{- if not (or .Values.serviceMonitor.existingSecret $isWaived) }}
{{- fail "the pods would refuse Prometheus: set serviceMonitor.existingSecret to a Secret with the username and password of a user who may run INFO; to serve the metrics to any pod instead, add 'http-metrics-auth no' to config and, with sentinels, to sentinel.config" }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- include "russet.metadata" (dict "root" . "labels" .Values.serviceMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "russet.selector" . | nindent 6 }}
      russet/metrics: "true"
  endpoints:
    - port: http
      {{- with .Values.serviceMonitor.interval }}
      interval: {{ . }}
      {{- end }}
      {{- with .Values.serviceMonitor.existingSecret }}
      basicAuth:
        username: { name: {{ quote . }}, key: username }
        password: { name: {{ quote . }}, key: password }
      {{- end }}
      {{- with .Values.tls.existingSecret }}
      scheme: https
      tlsConfig:
        ca: { secret: { name: {{ quote . }}, key: ca.crt } }
        serverName: {{ $name }}.{{ $.Release.Namespace }}.svc
      {{- end }}
      relabelings:
        # The alert rules need one job per deployment, with "russet" in its name.
        - { action: replace, targetLabel: job, replacement: russet/{{ .Release.Namespace }}/{{ $name }} }
        # Unlike its address, a pod's name survives a restart.
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
{{- end }}
