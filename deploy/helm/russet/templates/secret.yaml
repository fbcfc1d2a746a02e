{{- if and (include "russet.mode" .) (not .Values.auth.existingSecret) }}
{{- $stored := (lookup "v1" "Secret" .Release.Namespace (include "russet.name" .)).data | default dict }}
{{- $password := .Values.auth.password | default (get $stored "password" | b64dec) | default (randAlphaNum 40) }}
{{- $busSecret := .Values.auth.busSecret | default (get $stored "bus-secret" | b64dec) | default (randAlphaNum 40) }}
apiVersion: v1
kind: Secret
metadata: {{- include "russet.metadata" (dict "root" .) | nindent 2 }}
stringData:
  password: {{ quote $password }}
  bus-secret: {{ quote $busSecret }}
  password.conf: |
    requirepass {{ quote $password }}
    masterauth {{ quote $password }}
    cluster-bus-secret {{ quote $busSecret }}
{{- end }}
