{{/* The containers of the backup Job. files/backup describes their order. */}}

{{/* The release's Service. It also identifies the release's backups, on the volume and in the bucket. */}}
{{- define "russet.backupService" -}}
{{ include "russet.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* A CronJob's name has at most 52 characters. */}}
{{- define "russet.backupCronJobName" -}}
{{- $name := include "russet.name" . -}}
{{- if gt (len (print $name "-backup")) 52 -}}
{{- $name = printf "%s-%s" (trunc 39 $name) (sha256sum $name | trunc 5) -}}
{{- end -}}
{{ $name }}-backup
{{- end }}

{{- define "russet.backupEnv" -}}
{{- $service := include "russet.backupService" . -}}
- { name: SERVICE, value: {{ quote $service }} }
- { name: KEEP, value: {{ .Values.backup.keep | default 7 | int | quote }} }
{{- /* Kubernetes before 1.27 has this label only without the prefix batch.kubernetes.io. */}}
- name: JOB_UID
  valueFrom: { fieldRef: { fieldPath: "metadata.labels['controller-uid']" } }
{{- if eq (include "russet.mode" .) "sentinel" }}
- { name: MASTER_NAME, value: {{ quote .Values.sentinel.masterName }} }
{{- end }}
{{- if (.Values.backup.upload).enabled }}
- { name: DOWNLOAD_DIR, value: "/backups/.download-{{ $service }}" }
{{- end }}
{{- range .Values.extraEnv }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* Takes `root`, the container's `name`, and the script's `step` if the pod has several. */}}
{{- define "russet.backupContainer" -}}
- name: {{ .name }}
  {{- include "russet.container" .root | nindent 2 }}
    - { name: backups, mountPath: /backups }
    {{- if .step }}
    - { name: run, mountPath: /run/russet }
    {{- end }}
  env: {{- include "russet.backupEnv" .root | nindent 4 }}
  command:
    - bash
    - -c
    - | {{- .root.Files.Get "files/backup" | trim | nindent 6 }}
  {{- with .step }}
  args: [backup, {{ . }}]
  {{- end }}
  {{- $requests := dict "cpu" "100m" "memory" "256Mi" }}
  resources: {{ .root.Values.backup.resources | default (dict "requests" $requests "limits" (pick $requests "memory")) | toJson }}
{{- end }}

{{/* Only this container has the bucket's credentials, and it lacks those of the servers. */}}
{{- define "russet.transferContainer" -}}
{{- $upload := .Values.backup.upload -}}
{{- $remote := required "backup.upload.enabled requires backup.upload.remote" $upload.remote | trimSuffix "/" -}}
- name: transfer
  image: {{ $upload.image | default "docker.io/rclone/rclone:1.75.2" | quote }}
  imagePullPolicy: {{ .Values.image.pullPolicy }}
  {{- include "russet.securityContext" . | nindent 2 }}
  volumeMounts:
    - { name: backups, mountPath: /backups }
    - { name: transfer-scripts, mountPath: /etc/russet/scripts }
    - { name: rclone, mountPath: /etc/russet/rclone }
    {{- range .Values.extraVolumeMounts }}
    - {{ toJson . }}
    {{- end }}
  env:
    - { name: RCLONE_CONFIG, value: /etc/russet/rclone/rclone.conf }
    - { name: REMOTE, value: {{ print $remote "/" (include "russet.backupService" .) | quote }} }
    {{- include "russet.backupEnv" . | nindent 4 }}
  command: [sh, /etc/russet/scripts/transfer]
  {{- $requests := dict "cpu" "100m" "memory" "512Mi" }}
  resources: {{ $upload.resources | default (dict "requests" $requests "limits" (pick $requests "memory")) | toJson }}
{{- end }}
