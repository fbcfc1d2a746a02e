apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "russet.name" . }}
  labels: {{- include "russet.labels" . | nindent 4 }}
data:
  russet.conf: | {{- include "russet.config" . | nindent 4 }}
