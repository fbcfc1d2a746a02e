# Only the nodes reach the cluster bus. To restrict clients as well, add `from` to the second rule and include the pods
# `app: russet` and `app: russet-create`. The network plugin must support policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: russet
  labels: { app: russet }
spec:
  podSelector:
    matchLabels: { app: russet }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: { app: russet }
      ports:
        - { port: 16379, protocol: TCP }
    - ports:
        - { port: 6379, protocol: TCP }
    # The probes, and the metrics, which need a login.
    - ports:
        - { port: 9121, protocol: TCP }
