# Names of the nodes: russet-0.russet-nodes and so on. They resolve before a node is ready, since nodes find each other by them.
apiVersion: v1
kind: Service
metadata:
  name: russet-nodes
  labels: { app: russet }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: russet }
  ports:
    - { name: clients, port: 6379 }
    - { name: bus, port: 16379 }
---
# Where clients begin: any node that is ready tells them of all others.
apiVersion: v1
kind: Service
metadata:
  name: russet
  labels: { app: russet }
spec:
  selector: { app: russet }
  ports:
    - { name: clients, port: 6379 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: russet
  labels: { app: russet }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: russet }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: russet
  labels: { app: russet }
spec:
  serviceName: russet-nodes
  replicas: 6
  # All at once: nodes that wait for each other to become ready would wait for ever.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: russet }
  template:
    metadata:
      labels: { app: russet }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "9121" }
    spec:
      terminationGracePeriodSeconds: 600
      securityContext: { fsGroup: 1000, runAsNonRoot: true, runAsUser: 1000 }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: russet }
      containers:
        - name: russet
          image: russet
          args:
            - /etc/russet/node/russet.conf
            - --cluster-announce-hostname
            - $(POD_NAME).russet-nodes.$(POD_NAMESPACE).svc
            # Lets `russet cluster create` place a master and its replica on different machines.
            - --availability-zone
            - $(NODE_NAME)
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: NODE_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
          ports:
            - { name: clients, containerPort: 6379 }
            - { name: bus, containerPort: 16379 }
            - { name: http, containerPort: 9121 }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources:
            requests: { cpu: 500m, memory: 1536Mi }
            limits: { memory: 1536Mi }
          # A node is restarted after its event loop has been blocked for six minutes. Loading data does not block it.
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            timeoutSeconds: 6
            periodSeconds: 30
            failureThreshold: 10
          # A ready node has loaded its data, sees its cluster up, and is in sync if it is a replica.
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            timeoutSeconds: 6
            periodSeconds: 5
            failureThreshold: 6
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: node, mountPath: /etc/russet/node }
            - { name: secret, mountPath: /etc/russet/secret }
      volumes:
        - name: node
          configMap: { name: russet }
        - name: secret
          secret: { secretName: russet }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 4Gi }
