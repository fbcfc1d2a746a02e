{{- $backup := .Values.backup | default dict }}
{{- $mode := include "russet.mode" . }}
{{- if and $mode $backup.enabled }}
{{- $name := include "russet.name" . }}
{{- $metadata := include "russet.metadata" (dict "root" . "suffix" "-backup") | fromYaml }}
{{- /* A CronJob's name has at most 52 characters. */}}
{{- if gt (len $metadata.name) 52 }}
{{- $_ := set $metadata "name" (printf "%s-%s-backup" (trunc 39 $name) (sha256sum $name | trunc 5)) }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  schedule: {{ $backup.schedule | default "0 3 * * *" | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: {{ $backup.timeoutSeconds | default 21600 | int }}
      template:
        {{- include "russet.jobPod" . | nindent 8 }}
          {{- include "russet.pod" . | nindent 10 }}
            - name: backups
              persistentVolumeClaim: { claimName: {{ $backup.existingClaim | default (print $name "-backups") | quote }} }
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "russet.container" . | nindent 14 }}
                - { name: backups, mountPath: /backups }
              env:
                - { name: SERVICE, value: "{{ $name }}.{{ .Release.Namespace }}.svc" }
                - { name: KEEP, value: {{ $backup.keep | default 7 | int | quote }} }
                {{- if eq $mode "sentinel" }}
                - { name: MASTER_NAME, value: {{ quote .Values.sentinel.masterName }} }
                {{- end }}
                {{- range .Values.extraEnv }}
                - {{ toJson . }}
                {{- end }}
              command:
                - bash
                - -c
                - | {{- .Files.Get "files/backup" | trim | nindent 18 }}
              {{- $requests := dict "cpu" "100m" "memory" "256Mi" }}
              resources: {{ $backup.resources | default (dict "requests" $requests "limits" (pick $requests "memory")) | toJson }}
{{- if not $backup.existingClaim }}
---
{{- $annotations := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{- include "russet.metadata" (dict "root" . "suffix" "-backups" "annotations" $annotations) | nindent 2 }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with $backup.storageClass }}
  storageClassName: {{ ternary "" . (eq . "-") | quote }}
  {{- end }}
  resources:
    requests: { storage: {{ $backup.size | default "32Gi" | quote }} }
{{- end }}
{{- end }}
