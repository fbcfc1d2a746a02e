apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "russet.name" . }}
  labels: {{- include "russet.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "russet.selector" . | nindent 6 }}
