{{- if and (include "russet.mode" .) (.Values.invalidator).enabled }}
{{- $name := include "russet.name" . }}
{{- $selector := include "russet.invalidatorSelector" . }}
{{- $metadata := dict "root" . "suffix" "-invalidator" }}
{{- $file := print (include "russet.invalidatorCache" .) "\n" (required "invalidator.config must have the database and the rules" .Values.invalidator.config) }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "russet.metadata" $metadata | nindent 2 }}
data:
  invalidator.toml: {{ toJson $file }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "russet.metadata" $metadata | nindent 2 }}
spec:
  replicas: {{ .Values.invalidator.replicas | default 2 }}
  # Instances with different rules would take turns, and purge each time.
  strategy: { type: Recreate }
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) (dict "app.kubernetes.io/component" "invalidator") (.Values.podLabels | default dict) (.Values.commonLabels | default dict) | toYaml | nindent 8 }}
      {{- $own := dict "checksum/config" (sha256sum $file) "prometheus.io/scrape" "true" "prometheus.io/port" "9121" }}
      annotations: {{ mergeOverwrite $own (.Values.podAnnotations | default dict) | toJson }}
    spec:
      affinity: {{ pick (.Values.affinity | default dict) "nodeAffinity" | toJson }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: {{ fromYaml $selector | toJson }} }
      {{- include "russet.pod" . | nindent 6 }}
        - { name: invalidator, configMap: { name: {{ $name }}-invalidator } }
      containers:
        - name: invalidator
          {{- include "russet.container" . | nindent 10 }}
            - { name: invalidator, mountPath: /etc/russet/invalidator }
          {{- with .Values.invalidator.existingSecret }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
          env:
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          command: [russet, invalidator, run, --config=/etc/russet/node/russet.conf]
          args: ["--http=$(POD_IP):9121", /etc/russet/invalidator/invalidator.toml]
          ports:
            - { name: http, containerPort: 9121 }
          {{- $default := dict "requests" (dict "cpu" "100m" "memory" "64Mi") "limits" (dict "memory" "512Mi") }}
          resources: {{ .Values.invalidator.resources | default $default | toJson }}
          # There is no readiness probe: no Service needs one, and the first purge may have to wait for the cluster.
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            timeoutSeconds: 6
            periodSeconds: 30
{{- if (.Values.serviceMonitor).enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- include "russet.metadata" (dict "root" . "suffix" "-invalidator" "labels" .Values.serviceMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  podMetricsEndpoints:
    - port: http
{{- end }}
{{- end }}
