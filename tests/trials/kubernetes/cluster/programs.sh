#!/usr/bin/env bash
# Installs programs unless they are there already. Needs root, Debian 12 and micromamba.
#   programs.sh            all that the cluster and its image need
#   programs.sh manifests  only Kustomize and Helm, for the tests of deploy/
set -euo pipefail
dir=${KUBE_DIR:-/tmp/kube}
mkdir -p "$dir/log"

# It adds to an existing environment, because tests may be using its other programs.
add() { # PROGRAM PACKAGE...
  [ -x "$dir/env/bin/$1" ] && return
  local action=(create)
  [ -d "$dir/env/conda-meta" ] && action=(install --freeze-installed)
  MAMBA_ROOT_PREFIX=$dir/cache micromamba "${action[@]}" -qy -p "$dir/env" -c conda-forge "${@:2}" \
    >>"$dir/log/programs.log" 2>&1
  rm -rf "$dir/cache"
}

add helm 'kubernetes-helm=4' kustomize
[ "${1:-}" = manifests ] && exit

# 1.34 takes cgroup v1 and Debian's containerd 1.6. Later releases warn or refuse.
add kubelet 'kubernetes=1.34' etcd coredns
missing=()
for package in containerd runc containernetworking-plugins iptables iproute2 busybox-static jq \
  buildah mmdebstrap prometheus; do
  dpkg -s "$package" >/dev/null 2>&1 || missing+=("$package")
done
if [ ${#missing[@]} -gt 0 ]; then
  apt-get -qq update
  DEBIAN_FRONTEND=noninteractive apt-get -qqy install --no-install-recommends "${missing[@]}" >"$dir/log/apt.log" 2>&1
fi
