# The cluster of the workflows, whose machines cannot run up.sh. The production overlay needs three nodes.
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
nodes:
  - role: control-plane
  - role: worker
  - role: worker
  - role: worker
