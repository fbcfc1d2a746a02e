{{- if include "russet.hasRelay" . }}
{{- $name := include "russet.name" . }}
{{- $selector := include "russet.relaySelector" . }}
{{- $metadata := dict "root" . "suffix" "-relay" }}
{{- $service := .Values.relay.service | default dict }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "russet.metadata" $metadata | nindent 2 }}
spec:
  replicas: {{ .Values.relay.replicas | default 2 }}
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) (dict "app.kubernetes.io/component" "relay") (.Values.podLabels | default dict) (.Values.commonLabels | default dict) | toYaml | nindent 8 }}
      annotations: {{ .Values.podAnnotations | default dict | toJson }}
    spec:
      affinity: {{ pick (.Values.affinity | default dict) "nodeAffinity" | toJson }}
      # Unlike an anti-affinity, this admits two relays on a sole machine, and a third one during an upgrade.
      topologySpreadConstraints:
        {{- $spread := dict "maxSkew" 1 "labelSelector" (dict "matchLabels" (fromYaml $selector)) "matchLabelKeys" (list "pod-template-hash") "nodeTaintsPolicy" "Honor" }}
        - {{ merge (dict "topologyKey" "kubernetes.io/hostname" "whenUnsatisfiable" "DoNotSchedule") $spread | toJson }}
        {{- if include "russet.hasZones" . }}
        - {{ merge (dict "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" "ScheduleAnyway") $spread | toJson }}
        {{- end }}
      {{- include "russet.pod" . | nindent 6 }}
      containers:
        - name: relay
          {{- include "russet.container" . | nindent 10 }}
          env:
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          command: [russet, sentinel, relay, --config=/etc/russet/node/russet.conf]
          args:
            - --master-name={{ .Values.sentinel.masterName }}
            - --listen=$(POD_IP):6379
            - --listen=127.0.0.1:6379
            - --max-clients={{ .Values.relay.maxClients | default 10000 | int }}
            {{- range until (int .Values.sentinel.replicas) }}
            - {{ $name }}-sentinel-{{ . }}.{{ include "russet.sentinelDomain" $ }}:26379
            {{- end }}
          ports:
            - { name: relay, containerPort: 6379 }
          {{- $default := dict "requests" (dict "cpu" "100m" "memory" "64Mi") "limits" (dict "memory" "512Mi") }}
          resources: {{ .Values.relay.resources | default $default | toJson }}
          # A new relay replaces an old one only once it has reached the master. The threshold lets it wait for weeks.
          startupProbe:
            exec:
              command: [russet, ping, "127.0.0.1:6379", --config=/etc/russet/node/russet.conf]
            timeoutSeconds: 10
            periodSeconds: 5
            failureThreshold: 1000000
          # From then on, the relay stays ready and alive without a master, so that clients can wait for the next one.
          livenessProbe:
            tcpSocket: { port: relay }
            timeoutSeconds: 6
            periodSeconds: 30
          lifecycle:
            # The Service sends new clients here until every machine has seen the pod's deletion.
            preStop:
              exec:
                command: [sleep, "5"]
---
apiVersion: v1
kind: Service
metadata: {{- include "russet.metadata" (dict "root" . "suffix" "-relay" "annotations" $service.annotations) | nindent 2 }}
spec:
  type: {{ $service.type | default "ClusterIP" }}
  selector: {{- $selector | nindent 4 }}
  ports:
    - { name: relay, port: 6379 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "russet.metadata" $metadata | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $selector | nindent 6 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "russet.metadata" $metadata | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- $selector | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - { port: 6379, protocol: TCP }
        # Linkerd and Istio's ambient mode deliver connections through these ports. Without a mesh, they are closed.
        - { port: 4143, protocol: TCP }
        - { port: 15008, protocol: TCP }
{{- end }}
{{- end }}
