#!/usr/bin/env bash
# Switches a node of the cluster off or on: power.sh NODE off|on. Off, it answers nothing and its pods are dead,
# so their volumes are free for other nodes. This runs in the cluster's namespaces and sees no other process.
set -euo pipefail
outer=$(cat "${KUBE_DIR:-/tmp/kube}/pid")
first=$(tr -d ' ' <"/proc/$outer/task/$outer/children")
exec nsenter --target "$first" --net --mount --pid bash -eus "$@" <<'INSIDE'
kubelet=$(cat "/run/kubelet-$1.pid")
if [ "$2" = off ]; then
  ip link set "$1" down
  kill -STOP "$kubelet"
  for pid in $(find "/sys/fs/cgroup/pids/$1" -name cgroup.procs -exec cat {} +); do
    kill -KILL "$pid" || true  # it may have ended with its container's first process
  done
else
  ip link set "$1" up
  kill -CONT "$kubelet"
fi
INSIDE
