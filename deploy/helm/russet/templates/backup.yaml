{{- $backup := .Values.backup | default dict }}
{{- $upload := $backup.upload | default dict }}
{{- $mode := include "russet.mode" . }}
{{- if and $mode $backup.enabled }}
{{- $name := include "russet.name" . }}
{{- $metadata := include "russet.metadata" (dict "root" . "suffix" "-backup") | fromYaml }}
{{- $_ := set $metadata "name" (include "russet.backupCronJobName" .) }}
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
            {{- if $upload.enabled }}
            - { name: run, emptyDir: {} }
            - name: transfer-scripts
              configMap: { name: {{ $name }}-transfer }
            {{- $secret := required "backup.upload.enabled requires backup.upload.existingSecret" $upload.existingSecret }}
            # A missing Secret fails the upload, but must not prevent the backup.
            - name: rclone
              secret: { secretName: {{ quote $secret }}, optional: true }
            {{- end }}
          restartPolicy: Never
          {{- if $upload.enabled }}
          initContainers:
            {{- include "russet.backupContainer" (dict "root" . "name" "backup" "step" "before-transfer") | nindent 12 }}
            {{- include "russet.transferContainer" . | nindent 12 }}
          containers:
            {{- include "russet.backupContainer" (dict "root" . "name" "finish" "step" "after-transfer") | nindent 12 }}
          {{- else }}
          containers:
            {{- include "russet.backupContainer" (dict "root" . "name" "backup") | nindent 12 }}
          {{- end }}
{{- if $upload.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "russet.metadata" (dict "root" . "suffix" "-transfer") | nindent 2 }}
data: {{- (.Files.Glob "files/{bucket,transfer}").AsConfig | nindent 2 }}
{{- end }}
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
