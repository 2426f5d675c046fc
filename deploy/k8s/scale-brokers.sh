#!/bin/sh
# Changes the number of brokers and loses nothing: scale-brokers.sh NUMBER [NAMESPACE]
# The brokers with the highest ids are drained before they are removed. Their volumes stay until you delete them.
# It ends by rebalancing the cluster. If that is interrupted, run the script again with the same number.
set -eu
case ${1:-} in "" | 0* | *[!0-9]*) echo "usage: $0 NUMBER [NAMESPACE]" >&2; exit 2 ;; esac
wanted=$1 namespace=${2:-streamkeep}
kube() { kubectl --namespace "$namespace" "$@"; }
streamctl() { kube exec coordinator-1 --container coordinator -- streamctl "$@"; }

# Where each broker has its own Service for outside clients, as with node ports, they cannot reach one that has none.
served=$(kube get services --output 'jsonpath={range .items[*]}{.spec.selector.statefulset\.kubernetes\.io/pod-name}{"\n"}{end}')
services_of() { echo "$served" | grep -cx "broker-$1" || true; }
id=2
while [ "$id" -le "$wanted" ]; do
  if [ "$(services_of "$id")" -lt "$(services_of 1)" ]; then
    echo "broker $id would lack a Service that broker 1 has, so outside clients could not reach it." >&2
    echo "Add one like broker-1-outside to your overlay and apply it first; see deploy/k8s/README.md." >&2
    exit 1
  fi
  id=$((id + 1))
done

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
