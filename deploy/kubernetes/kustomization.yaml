# `kubectl apply -k deploy/kubernetes`: six nodes, of which three are masters. Set the image first, and generate
# password.conf as "Plain manifests" in docs/operations/kubernetes.md shows.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - cluster.yaml
  - create.yaml
  - network-policy.yaml
images:
  - name: russet
    newTag: latest
configMapGenerator:
  - name: russet
    files: [russet.conf]
secretGenerator:
  - name: russet
    files: [password.conf]
