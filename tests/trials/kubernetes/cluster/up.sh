#!/usr/bin/env bash
# A real Kubernetes on one machine, for tests: up.sh [NODES]. Needs root, cgroup v1 and what programs.sh installs.
# All of it lives in namespaces of its own: it has no way out, and down.sh leaves nothing behind but the programs.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
export KUBE_DIR=${KUBE_DIR:-/tmp/kube} NODES=${1:-3}

if [ -e "$KUBE_DIR/pid" ]; then echo "already up: run down.sh first" >&2; exit 1; fi
mkdir -p "$KUBE_DIR"/{log,tmp,pause}

# What holds a pod's namespaces is a process that sleeps.
cp /bin/busybox "$KUBE_DIR/pause/"
"$here/folder_image.sh" pause:1 "$KUBE_DIR/pause" /busybox sleep 2147483647

# A cgroup below this shell's own in each hierarchy: the cluster gets no more than its caller has.
(
  mapfile -t own </proc/self/cgroup
  for line in "${own[@]}"; do
    IFS=: read -r _ controller path <<<"$line"
    parent=/sys/fs/cgroup/${controller#name=}${path%/}
    if [ -z "$controller" ] || [ ! -d "$parent" ]; then continue; fi
    mkdir "$parent/kube-$$"
    echo "$parent/kube-$$" >>"$KUBE_DIR/cgroups"
    if [ "$controller" = cpuset ]; then
      for file in cpuset.cpus cpuset.mems; do cat "$parent/$file" >"$parent/kube-$$/$file"; done
    fi
    # A group counts as one process beside those of its parent, and this one is a whole cluster.
    if [ -e "$parent/kube-$$/cpu.shares" ]; then echo 8192 >"$parent/kube-$$/cpu.shares"; fi
    echo "$BASHPID" >"$parent/kube-$$/cgroup.procs"
  done
  exec setsid unshare --net --mount --pid --cgroup --fork --kill-child --mount-proc \
    "$here/inside.sh" </dev/null >"$KUBE_DIR/log/inside.log" 2>&1
) &
echo $! >"$KUBE_DIR/pid"

for _ in $(seq 240); do
  if [ -e "$KUBE_DIR/ready" ]; then exec "$here/in.sh" kubectl get nodes; fi
  if ! kill -0 "$(cat "$KUBE_DIR/pid")" 2>/dev/null; then break; fi
  sleep 0.5
done
echo "the cluster did not come up: see $KUBE_DIR/log" >&2
tail -n 5 "$KUBE_DIR"/log/*.log >&2
exit 1
