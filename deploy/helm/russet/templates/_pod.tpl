{{/* What the pods of servers, sentinels, relays, invalidators and the Jobs have in common. */}}

{{/* Pod settings. They end with volumes, which a StatefulSet extends. With `optional`, they may be absent. */}}
{{- define "russet.pod" -}}
{{- $optional := ternary ", optional: true" "" (hasKey . "optional") -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .Values.podSecurityContext }}
securityContext: {{ toJson . }}
{{- else }}
securityContext: { fsGroup: 1000, runAsNonRoot: true, runAsUser: 1000, seccompProfile: { type: RuntimeDefault } }
{{- end }}
{{- range $name, $value := pick .Values "serviceAccountName" "priorityClassName" }}
{{- if $value }}
{{ $name }}: {{ quote $value }}
{{- end }}
{{- end }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
volumes:
  - name: node
    configMap: { name: {{ include "russet.name" . }}{{ $optional }} }
  - name: secret
    secret: { secretName: {{ .Values.auth.existingSecret | default (include "russet.name" .) | quote }}{{ $optional }} }
  {{- if .Values.auth.users }}
  - name: users
    secret: { secretName: {{ include "russet.name" . }}-users{{ $optional }} }
  {{- end }}
  {{- with .Values.tls.existingSecret }}
  - name: tls
    secret: { secretName: {{ quote . }}{{ $optional }} }
  {{- end }}
  {{- range .Values.extraVolumes }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* The start of a Job's pod template. Meshes and policies select the pod like the others, but the Services must not. */}}
{{- define "russet.jobPod" -}}
{{- $labels := merge dict (.Values.podLabels | default dict) (.Values.commonLabels | default dict) -}}
metadata:
  labels: {{ omit $labels "app.kubernetes.io/name" "app.kubernetes.io/instance" | toJson }}
  annotations: {{ .Values.podAnnotations | default dict | toJson }}
spec:
  affinity: {{ pick (.Values.affinity | default dict) "nodeAffinity" | toJson }}
{{- end }}

{{/* Container settings. They end with volumeMounts, which the caller may extend. */}}
{{- define "russet.container" -}}
image: "{{ .Values.image.repository }}{{ if ne (toString .Values.image.tag) "" }}:{{ .Values.image.tag }}{{ end }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{ include "russet.securityContext" . }}
volumeMounts:
  - { name: node, mountPath: /etc/russet/node }
  - { name: secret, mountPath: /etc/russet/secret }
  {{- if .Values.auth.users }}
  - { name: users, mountPath: /etc/russet/users }
  {{- end }}
  {{- if .Values.tls.existingSecret }}
  - { name: tls, mountPath: /etc/russet/tls }
  {{- end }}
  {{- range .Values.extraVolumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{- define "russet.securityContext" -}}
{{- with .Values.securityContext -}}
securityContext: {{ toJson . }}
{{- else -}}
securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
{{- end }}
{{- end }}

{{/* Takes `root` and the pod's `domain`. The sizes come from the ConfigMap, so that scaling restarts no pod. */}}
{{- define "russet.env" -}}
envFrom:
  - configMapRef: { name: {{ include "russet.name" .root }}-topology }
env:
  - name: POD_NAME
    valueFrom: { fieldRef: { fieldPath: metadata.name } }
  - name: NODE_NAME
    valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
  - name: POD_HOST
    value: $(POD_NAME).{{ .domain }}
  {{- range .root.Values.extraEnv }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/*
In a Sentinel group, the readiness probe pauses a rolling restart, because most Kubernetes versions ignore
minReadySeconds for parallel pods. The threshold spans ten seconds from the first success. The initial delay is a lower
bound, since the kubelet may probe a pod that is not ready more often than periodSeconds.
*/}}
{{- define "russet.probes" -}}
{{- $readiness := dict "timeoutSeconds" 6 "periodSeconds" 5 "failureThreshold" 6 -}}
{{- if eq (include "russet.mode" .) "sentinel" -}}
{{- $period := (.Values.readinessProbe).periodSeconds | default $readiness.periodSeconds -}}
{{- $_ := set $readiness "successThreshold" (divf 10 $period | ceil | add1) -}}
{{- $_ := set $readiness "initialDelaySeconds" 10 -}}
{{- end -}}
{{- $scheme := ternary "HTTP" "HTTPS" (empty .Values.tls.existingSecret) -}}
livenessProbe:
  httpGet: { path: /healthz, port: http, scheme: {{ $scheme }} }
  {{- mergeOverwrite (dict "timeoutSeconds" 6 "periodSeconds" 30 "failureThreshold" 10) (.Values.livenessProbe | default dict) | toYaml | nindent 2 }}
readinessProbe:
  httpGet: { path: /readyz, port: http, scheme: {{ $scheme }} }
  {{- mergeOverwrite $readiness (.Values.readinessProbe | default dict) | toYaml | nindent 2 }}
{{- end }}

{{/* A StatefulSet's spec up to the pod's volumes. Takes `root`, `selector`, `component`, `config`, `size` and `affinity`. */}}
{{- define "russet.statefulSet" -}}
{{- $values := .root.Values -}}
# The pods wait for each other to become ready.
podManagementPolicy: Parallel
selector:
  matchLabels: {{- .selector | nindent 4 }}
{{- if ne $values.persistence.enabled false }}
volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      {{- with $values.persistence.storageClass }}
      storageClassName: {{ ternary "" . (eq . "-") | quote }}
      {{- end }}
      resources:
        requests: { storage: {{ quote .size }} }
{{- end }}
template:
  metadata:
    labels: {{- merge (fromYaml .selector) (dict "app.kubernetes.io/component" .component) ($values.podLabels | default dict) ($values.commonLabels | default dict) | toYaml | nindent 6 }}
    annotations:
      checksum/config: {{ print .config (include "russet.users" $values.auth) | sha256sum | quote }}
      {{- $scheme := ternary "http" "https" (empty $values.tls.existingSecret) }}
      {{- $scrape := dict "prometheus.io/scrape" "true" "prometheus.io/port" "9121" "prometheus.io/scheme" $scheme }}
      {{- mergeOverwrite $scrape ($values.podAnnotations | default dict) | toYaml | nindent 6 }}
  spec:
    terminationGracePeriodSeconds: {{ $values.terminationGracePeriodSeconds | default 600 | int }}
    affinity: {{ include "russet.affinity" . }}
    topologySpreadConstraints:
      {{- range include "russet.spreadConstraints" .root | fromJsonArray }}
      - {{ set (deepCopy .) "labelSelector" (.labelSelector | default (dict "matchLabels" (fromYaml $.selector))) | toJson }}
      {{- end }}
    {{- include "russet.pod" .root | nindent 4 }}
      {{- if eq $values.persistence.enabled false }}
      - { name: data, emptyDir: {} }
      {{- end }}
{{- end }}
