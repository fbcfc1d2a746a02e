{{/* The spread of pods over machines and zones. */}}

{{/* Empty unless zones are enabled. */}}
{{- define "russet.hasZones" -}}
{{- if (.Values.zones).enabled -}}
{{- if eq (include "russet.mode" .) "standalone" }}{{ fail "zones.enabled requires mode=cluster or mode=sentinel" }}{{ end -}}
true
{{- end -}}
{{- end }}

{{/* A StatefulSet's topologySpreadConstraints as JSON. The caller fills in missing label selectors. */}}
{{- define "russet.spreadConstraints" -}}
{{- $byHost := dict "maxSkew" 1 "topologyKey" "kubernetes.io/hostname" "whenUnsatisfiable" "ScheduleAnyway" -}}
{{- $constraints := .Values.topologySpreadConstraints | default (list $byHost) -}}
{{- if include "russet.hasZones" . -}}
  {{- $key := "topology.kubernetes.io/zone" -}}
  {{- $action := .Values.zones.whenUnsatisfiable | default "DoNotSchedule" -}}
  {{- /* Kubernetes refuses two constraints with the same key and action, so the user's takes precedence. */ -}}
  {{- $isListed := false -}}
  {{- range $constraints -}}
    {{- if and (eq .topologyKey $key) (eq .whenUnsatisfiable $action) }}{{ $isListed = true }}{{ end -}}
  {{- end -}}
  {{- if not $isListed -}}
    {{- /* The machines of a lost zone are tainted. If that zone counted as empty, no pod could restart in the others. */ -}}
    {{- $byZone := dict "maxSkew" 1 "topologyKey" $key "whenUnsatisfiable" $action "nodeTaintsPolicy" "Honor" -}}
    {{- $constraints = append $constraints $byZone -}}
  {{- end -}}
{{- end -}}
{{ toJson $constraints }}
{{- end }}

{{/*
A StatefulSet's affinity as JSON. Takes `root` and the user's `affinity`. The scheduler counts only the zones that a
pod's node affinity admits. Any other zone with a machine would count as empty, and keep restarted pods pending.
*/}}
{{- define "russet.affinity" -}}
{{- $affinity := .affinity -}}
{{- $names := (.root.Values.zones).names -}}
{{- if and (include "russet.hasZones" .root) $names -}}
  {{- $affinity = deepCopy ($affinity | default dict) -}}
  {{- $inZones := dict "key" "topology.kubernetes.io/zone" "operator" "In" "values" $names -}}
  {{- $nodeAffinity := $affinity.nodeAffinity | default dict -}}
  {{- $required := $nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution | default dict -}}
  {{- $terms := $required.nodeSelectorTerms | default (list dict) -}}
  {{- /* A machine needs to match only one term, so each term gets the requirement. */ -}}
  {{- range $terms -}}
    {{- $_ := set . "matchExpressions" (append (.matchExpressions | default list) $inZones) -}}
  {{- end -}}
  {{- $_ := set $nodeAffinity "requiredDuringSchedulingIgnoredDuringExecution" (dict "nodeSelectorTerms" $terms) -}}
  {{- $_ := set $affinity "nodeAffinity" $nodeAffinity -}}
{{- end -}}
{{ toJson $affinity }}
{{- end }}

{{/* The first words of a server's command. The script is inline, because a rollback replaces the ConfigMap before the pods. */}}
{{- define "russet.withZone" -}}
- sh
- -c
- | {{- .Files.Get "files/with-zone" | trim | nindent 2 }}
- with-zone
{{- end }}
