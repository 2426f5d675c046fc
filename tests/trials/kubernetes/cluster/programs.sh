#!/usr/bin/env bash
# Installs what the cluster, its image and the tests of deploy/ need. Needs root, Debian 12 and micromamba.
set -euo pipefail
dir=${KUBE_DIR:-/tmp/kube}
mkdir -p "$dir/log"

# 1.34 takes cgroup v1 and Debian's containerd 1.6. Later releases warn or refuse.
if [ ! -x "$dir/env/bin/kubelet" ] || [ ! -x "$dir/env/bin/kustomize" ]; then
  rm -rf "$dir/env"
  MAMBA_ROOT_PREFIX=$dir/cache micromamba create -qy -p "$dir/env" -c conda-forge \
    'kubernetes=1.34' etcd coredns kustomize >"$dir/log/programs.log" 2>&1
  rm -rf "$dir/cache"
fi
# Added to the environment, because tests may be using its other programs.
if [ ! -x "$dir/env/bin/helm" ]; then
  MAMBA_ROOT_PREFIX=$dir/cache micromamba install -qy -p "$dir/env" -c conda-forge --freeze-installed \
    'kubernetes-helm=4' >>"$dir/log/programs.log" 2>&1
  rm -rf "$dir/cache"
fi
missing=()
for package in containerd runc containernetworking-plugins iptables iproute2 busybox-static jq \
  buildah mmdebstrap prometheus; do
  dpkg -s "$package" >/dev/null 2>&1 || missing+=("$package")
done
if [ ${#missing[@]} -gt 0 ]; then
  apt-get -qq update
  DEBIAN_FRONTEND=noninteractive apt-get -qqy install --no-install-recommends "${missing[@]}" >"$dir/log/apt.log" 2>&1
fi
