# Makes a cluster of the nodes the first time. Later runs find it made.
apiVersion: batch/v1
kind: Job
metadata:
  name: russet-create
  labels: { app: russet-create }
spec:
  backoffLimit: 20
  # A job cannot be changed, so it goes before the next `kubectl apply`.
  ttlSecondsAfterFinished: 30
  template:
    metadata:
      labels: { app: russet-create }
    spec:
      restartPolicy: OnFailure
      securityContext: { runAsNonRoot: true, runAsUser: 1000 }
      containers:
        - name: create
          image: russet
          command:
            - russet
            - cluster
            - create
            - --config=/etc/russet/node/russet.conf
            - --replicas=1
            - --wait=300
            - --yes
            - russet-0.russet-nodes:6379
            - russet-1.russet-nodes:6379
            - russet-2.russet-nodes:6379
            - russet-3.russet-nodes:6379
            - russet-4.russet-nodes:6379
            - russet-5.russet-nodes:6379
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources:
            requests: { cpu: 50m, memory: 32Mi }
          volumeMounts:
            - { name: node, mountPath: /etc/russet/node }
            - { name: secret, mountPath: /etc/russet/secret }
      volumes:
        - name: node
          configMap: { name: russet }
        - name: secret
          secret: { secretName: russet }
