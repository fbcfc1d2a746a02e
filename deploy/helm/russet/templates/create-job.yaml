{{- $name := include "russet.name" . }}
{{- $status := (lookup "apps/v1" "StatefulSet" .Release.Namespace $name).status | default dict }}
{{- if and (eq (include "russet.mode" .) "cluster") (eq .Values.autoJoin false) (not $status.readyReplicas) }}
{{- $spec := include "russet.createJob" . }}
{{- /* A Job is immutable, so its name follows its content. Under Argo CD, the revision is always 1. */}}
{{- $hash := print .Release.Revision $spec | sha256sum | trunc 5 }}
# Creates the cluster unless it exists. As a hook it would never run: `helm install --wait` first waits for ready pods.
apiVersion: batch/v1
kind: Job
metadata: {{- include "russet.metadata" (dict "root" . "suffix" (print "-create-" $hash)) | nindent 2 }}
spec: {{- $spec }}
{{- end }}

{{- define "russet.createJob" }}
  {{- $name := include "russet.name" . }}
  backoffLimit: 20
  template:
    {{- include "russet.jobPod" . | nindent 4 }}
      {{- include "russet.pod" . | nindent 6 }}
      restartPolicy: OnFailure
      containers:
        - name: create
          {{- include "russet.container" . | nindent 10 }}
          command:
            - russet
            - cluster
            - create
            - --config=/etc/russet/node/russet.conf
            - --replicas={{ .Values.replicasPerShard }}
            - --wait=300
            - --yes
            {{- range until (include "russet.podCount" . | int) }}
            - {{ $name }}-{{ . }}.{{ include "russet.domain" $ }}:6379
            {{- end }}
          resources:
            requests: { cpu: 50m, memory: 32Mi }
            limits: { cpu: 500m, memory: 128Mi }
{{- end }}
