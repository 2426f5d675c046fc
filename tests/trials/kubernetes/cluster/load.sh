#!/usr/bin/env bash
# Gives the images in an archive to every node: load.sh ARCHIVE.tar
set -euo pipefail
imports=()
for socket in "${KUBE_DIR:-/tmp/kube}"/n*/containerd.sock; do
  ctr --address "$socket" --namespace k8s.io images import "$1" >/dev/null &
  imports+=($!)
done
for import in "${imports[@]}"; do wait "$import"; done
