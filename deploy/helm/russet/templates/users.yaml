{{- if and (include "russet.mode" .) .Values.auth.users }}
apiVersion: v1
kind: Secret
metadata: {{- include "russet.metadata" (dict "root" . "suffix" "-users") | nindent 2 }}
stringData:
  server.conf: | {{- include "russet.users" .Values.auth | trim | nindent 4 }}
  {{- if eq (include "russet.mode" .) "sentinel" }}
  {{- $discovery := "&* +ping +role +info +subscribe +psubscribe +unsubscribe +punsubscribe +client|setname +client|setinfo" }}
  {{- range list "get-master-addr-by-name" "master" "masters" "replicas" "slaves" "sentinels" }}
  {{- $discovery = print $discovery " +sentinel|" . }}
  {{- end }}
  sentinel.conf: | {{- include "russet.users" (dict "users" .Values.auth.users "rules" $discovery) | trim | nindent 4 }}
  {{- end }}
{{- end }}
