# kubectl apply -k deploy/kubernetes: see docs/operating/deployment.md#kubernetes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: healer
resources:
  - config.yaml
  - secret.yaml
  - service.yaml
  - statefulset.yaml
  - disruption.yaml
  - network.yaml
images:
  - name: healer
    newTag: v0.8.0 # yours, and newName where it is
