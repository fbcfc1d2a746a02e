{{- if and (eq (include "russet.mode" .) "cluster") .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "russet.metadata" (dict "root" .) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "russet.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "russet.selector" . | nindent 14 }}
      ports:
        - { port: 16379, protocol: TCP }
    - ports:
        - { port: 6379, protocol: TCP }
        {{- with include "russet.proxyPort" . }}
        - { port: {{ . }}, protocol: TCP }
        {{- end }}
    # The probes, and the metrics, which need a login.
    - ports:
        - { port: 9121, protocol: TCP }
{{- end }}
