{{- $scheme := ternary "http" "https" (empty .Values.tls.existingSecret) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "russet.name" . }}
  labels: {{- include "russet.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "russet.name" . }}-nodes
  replicas: {{ include "russet.podCount" . }}
  # No node is ready before the cluster is up.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "russet.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "russet.selector" . | nindent 8 }}
      annotations:
        checksum/config: {{ include "russet.config" . | sha256sum | quote }}
        {{- $scrape := dict "prometheus.io/scrape" "true" "prometheus.io/port" "9121" "prometheus.io/scheme" $scheme }}
        {{- mergeOverwrite $scrape .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "russet.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 60
      affinity: {{ toJson .Values.affinity }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "russet.selector" . | nindent 14 }}
      containers:
        - name: russet
          {{- include "russet.container" . | nindent 10 }}
            - { name: data, mountPath: /data }
          args:
            - /etc/russet/node/russet.conf
            - --cluster-announce-hostname
            - $(POD_NAME).{{ include "russet.name" . }}-nodes.{{ .Release.Namespace }}.svc
            # Lets `russet cluster create` place a master and its replicas on different machines.
            - --availability-zone
            - $(NODE_NAME)
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NODE_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
          ports:
            - { name: clients, containerPort: 6379 }
            - { name: bus, containerPort: 16379 }
            - { name: http, containerPort: 9121 }
          resources: {{ toJson .Values.resources }}
          livenessProbe:
            httpGet: { path: /healthz, port: http, scheme: {{ upper $scheme }} }
            timeoutSeconds: 6
            periodSeconds: 30
            failureThreshold: 10
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: {{ upper $scheme }} }
            timeoutSeconds: 6
            periodSeconds: 5
            failureThreshold: 6
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote .Values.persistence.size }} }
