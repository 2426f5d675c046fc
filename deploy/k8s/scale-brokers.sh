#!/bin/sh
# Changes the number of brokers and loses nothing: scale-brokers.sh NUMBER [NAMESPACE]
# The brokers with the highest ids are drained before they are removed. Their volumes stay until you delete them.
# It ends by rebalancing the cluster. If that is interrupted, run the script again with the same number.
set -eu
case ${1:-} in "" | 0* | *[!0-9]*) echo "usage: $0 NUMBER [NAMESPACE]" >&2; exit 2 ;; esac
wanted=$1 namespace=${2:-streamkeep}
kube() { kubectl --namespace "$namespace" "$@"; }
streamctl() { kube exec coordinator-1 --container coordinator -- streamctl "$@"; }

# A cluster that was deployed before this policy existed needs it before its next apply.
kubectl apply --filename "$(dirname "$0")/overlays/production/replica-guard.yaml" >/dev/null ||
  echo "warning: could not install replica-guard.yaml; without it, an outdated overlay can remove brokers" >&2

has=$(kube get statefulset broker --output 'jsonpath={.spec.replicas}')
id=$has
while [ "$id" -gt "$wanted" ]; do
  echo "emptying broker $id"
  streamctl broker drain "$id"
  id=$((id - 1))
done
kube scale statefulset broker --replicas "$wanted"
echo "before you apply your overlay again, set this in its kustomization.yaml: replicas: [{name: broker, count: $wanted}]"
id=$has
while [ "$id" -gt "$wanted" ]; do
  kube wait --for delete "pod/broker-$id" --timeout 5m
  streamctl broker decommission "$id" --yes
  echo "broker $id is gone; its volume: kubectl --namespace $namespace delete pvc data-broker-$id"
  id=$((id - 1))
done
kube rollout status statefulset/broker
streamctl cluster rebalance --yes
