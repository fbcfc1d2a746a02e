{{- $mode := include "russet.mode" . }}
{{- if $mode }}
apiVersion: v1
kind: Service
metadata: {{- include "russet.metadata" (dict "root" . "annotations" (.Values.service).annotations) | nindent 2 }}
spec:
  type: {{ (.Values.service).type | default "ClusterIP" }}
  {{- if eq $mode "sentinel" }}
  selector: {{- include "russet.sentinelSelector" . | nindent 4 }}
  ports:
    - { name: sentinel, port: 26379 }
  {{- else }}
  selector: {{- include "russet.selector" . | nindent 4 }}
  ports:
    - { name: clients, port: 6379 }
  {{- end }}
---
# The pods find each other by these names, so they resolve before a pod is ready.
apiVersion: v1
kind: Service
metadata: {{- include "russet.metadata" (dict "root" . "suffix" "-nodes" "labels" (dict "russet/metrics" "true")) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "russet.selector" . | nindent 4 }}
  ports:
    - { name: clients, port: 6379 }
    {{- if eq $mode "cluster" }}
    - { name: bus, port: 16379 }
    {{- end }}
    - { name: http, port: 9121 }
{{- end }}
{{- if eq $mode "sentinel" }}
---
apiVersion: v1
kind: Service
metadata: {{- include "russet.metadata" (dict "root" . "suffix" "-sentinel" "labels" (dict "russet/metrics" "true")) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "russet.sentinelSelector" . | nindent 4 }}
  ports:
    - { name: sentinel, port: 26379 }
    - { name: http, port: 9121 }
{{- end }}
{{- if include "russet.proxyPort" . }}
{{- $service := .Values.proxy.service | default dict }}
---
apiVersion: v1
kind: Service
metadata: {{- include "russet.metadata" (dict "root" . "suffix" "-proxy" "annotations" $service.annotations) | nindent 2 }}
spec:
  type: {{ $service.type | default "ClusterIP" }}
  selector: {{- include "russet.selector" . | nindent 4 }}
  ports:
    # A named target excludes the pods that a rolling restart has not given the port yet.
    - { name: proxy, port: 6379, targetPort: proxy }
{{- end }}
