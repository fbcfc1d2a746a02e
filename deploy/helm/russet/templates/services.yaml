apiVersion: v1
kind: Service
metadata:
  name: {{ include "russet.name" . }}
  labels: {{- include "russet.labels" . | nindent 4 }}
spec:
  selector: {{- include "russet.selector" . | nindent 4 }}
  ports:
    - { name: clients, port: 6379 }
---
# The nodes find each other by these names, so they resolve before a node is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "russet.name" . }}-nodes
  labels: {{- include "russet.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "russet.selector" . | nindent 4 }}
  ports:
    - { name: clients, port: 6379 }
    - { name: bus, port: 16379 }
