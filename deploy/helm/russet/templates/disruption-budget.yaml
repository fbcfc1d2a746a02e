{{- $selectors := dict "cluster" (dict "" "russet.selector") "sentinel" (dict "" "russet.selector" "-sentinel" "russet.sentinelSelector") }}
{{- range $suffix, $selector := get $selectors (include "russet.mode" .) | default dict }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "russet.metadata" (dict "root" $ "suffix" $suffix) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include $selector $ | nindent 6 }}
{{- end }}
