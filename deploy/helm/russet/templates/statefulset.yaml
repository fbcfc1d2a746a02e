{{- $mode := include "russet.mode" . }}
{{- if $mode }}
{{- $joins := and (eq $mode "cluster") (ne .Values.autoJoin false) }}
{{- $hasZones := include "russet.hasZones" . }}
{{- $env := include "russet.env" (dict "root" . "domain" (include "russet.domain" .)) }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "russet.metadata" (dict "root" .) | nindent 2 }}
spec:
  serviceName: {{ include "russet.name" . }}-nodes
  replicas: {{ include "russet.podCount" . }}
  {{- if eq $mode "sentinel" }}
  # Sentinels refresh their view of a restarted replica every ten seconds. The readiness probe pauses too.
  minReadySeconds: 10
  {{- end }}
  {{- include "russet.statefulSet" (dict "root" . "component" "server" "selector" (include "russet.selector" .)
    "config" (include "russet.config" .) "size" .Values.persistence.size "affinity" .Values.affinity) | nindent 2 }}
        {{- if $joins }}
        - { name: run, emptyDir: {} }
        {{- end }}
      containers:
        - name: russet
          {{- include "russet.container" . | nindent 10 }}
            - { name: data, mountPath: /data }
          {{- $env | nindent 10 }}
            {{- /* The value is absent after `helm upgrade --reuse-values`. */}}
            {{- $window := ternary 300 .Values.failbackWindowSeconds (kindIs "invalid" .Values.failbackWindowSeconds) }}
            {{- if and (eq $mode "cluster") $window }}
            # The image's entry point passes this to the server.
            - { name: RUSSET_CLUSTER_FAILBACK_WINDOW, value: {{ mul $window 1000 | quote }} }
            {{- end }}
            {{- if $hasZones }}
            # Kubernetes copies the label from the machine, so the pod needs no permission to read it there.
            - name: POD_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            {{- end }}
          {{- if eq $mode "sentinel" }}
          command:
            {{- if $hasZones }}
            {{- include "russet.withZone" . | nindent 12 }}
            {{- end }}
            - sh
            - /etc/russet/node/start-server
          lifecycle:
            preStop:
              exec:
                command: [russet, pod, step-down, --config=/etc/russet/node/russet.conf, --wait=25]
          {{- else }}
          {{- if $hasZones }}
          command:
            {{- include "russet.withZone" . | nindent 12 }}
            - container-start
          {{- end }}
          args:
            - /etc/russet/node/russet.conf
            {{- if eq $mode "cluster" }}
            - --cluster-announce-hostname
            - $(POD_HOST)
            {{- if not $hasZones }}
            # Places a master and its replicas on different machines.
            - --availability-zone
            - $(NODE_NAME)
            {{- end }}
            {{- end }}
          {{- end }}
          ports:
            - { name: clients, containerPort: 6379 }
            {{- if eq $mode "cluster" }}
            - { name: bus, containerPort: 16379 }
            {{- end }}
            {{- with include "russet.proxyPort" . }}
            - { name: proxy, containerPort: {{ . }} }
            {{- end }}
            - { name: http, containerPort: 9121 }
          resources: {{ toJson .Values.resources }}
          {{- include "russet.probes" . | nindent 10 }}
        {{- if $joins }}
        - name: join
          {{- include "russet.container" . | nindent 10 }}
            - { name: run, mountPath: /run/russet }
          {{- $env | nindent 10 }}
          command: [sh, /etc/russet/node/join]
          args: ["--myself=$(POD_HOST):6379", --pods=$(SERVERS), --shards=$(SHARDS), --replicas=$(REPLICAS)]
          {{- $small := dict "cpu" "100m" "memory" "64Mi" }}
          resources: {{ .Values.joinResources | default (dict "requests" $small "limits" $small) | toJson }}
          # A new node passes its own probe as soon as it has met the others, which is before it has a role.
          # A startup probe stops once it has passed. The threshold lets a pod wait for weeks.
          startupProbe:
            exec:
              command: [test, -e, /run/russet/joined]
            timeoutSeconds: 6
            failureThreshold: 1000000
        {{- end }}
{{- end }}
