# kubectl apply -k deploy/kubernetes/clients: see docs/operating/routing.md#kubernetes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: healer
resources:
  - services.yaml
  - deployment.yaml
configMapGenerator:
  - name: healer-haproxy
    files: [haproxy.cfg]
images:
  - name: haproxy
    newTag: "3.0"
