{{- $shrink := .Values.shrink | default dict }}
{{- if and (eq (include "russet.mode" .) "cluster") (ne $shrink.enabled false) }}
{{- $name := include "russet.name" . }}
{{- $pods := include "russet.podCount" . | int }}
{{- /* A rollback runs the hooks that were rendered for its target, and Argo CD renders without `lookup`. */}}
{{- $installed := (lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec }}
{{- $mayShrink := or (not $installed) (gt (int $installed.replicas) $pods) }}
{{- $annotations := dict "helm.sh/hook" (ternary "pre-upgrade,pre-rollback" "pre-rollback" $mayShrink) }}
{{- $_ := set $annotations "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $_ := set $annotations "helm.sh/hook-output-log-policy" "hook-failed" }}
# Moves slots and roles off the pods that this revision lacks. If it fails, Helm deletes no pod.
apiVersion: batch/v1
kind: Job
metadata: {{- include "russet.metadata" (dict "root" . "suffix" "-shrink" "annotations" $annotations) | nindent 2 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ $shrink.timeoutSeconds | default 3600 | int }}
  ttlSecondsAfterFinished: 86400
  template:
    {{- include "russet.jobPod" . | nindent 4 }}
      {{- /* A hook runs before this revision's ConfigMaps and Secrets exist, so the script is inline too. */}}
      {{- include "russet.pod" (dict "Values" .Values "Release" .Release "optional" true) | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: shrink
          {{- include "russet.container" . | nindent 10 }}
          envFrom:
            - configMapRef: { name: {{ $name }}-topology, optional: true }
          env:
            - { name: SERVERS, value: "{{ $name }}-%.{{ include "russet.domain" . }}:6379" }
            - { name: WANTED_PODS, value: {{ quote $pods }} }
            - { name: WANTED_SHARDS, value: {{ quote .Values.shards }} }
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          command:
            - bash
            - -c
            - | {{- .Files.Get "files/shrink" | trim | nindent 14 }}
            - shrink
            {{- if $shrink.allowEviction }}
            - --allow-eviction
            {{- end }}
          {{- $small := dict "cpu" "100m" "memory" "64Mi" }}
          resources: {{ .Values.joinResources | default (dict "requests" $small "limits" $small) | toJson }}
{{- end }}
