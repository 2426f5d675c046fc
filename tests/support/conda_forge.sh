# shellcheck shell=bash
# For scripts that install programs from conda-forge into .servers/.
servers=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)/.servers

from_conda_forge() { # NAME PROGRAM PACKAGE
  [ -x "$servers/$1/bin/$2" ] && return
  if ! command -v micromamba >/dev/null; then
    echo "micromamba is needed to install $3: see https://mamba.readthedocs.io" >&2
    exit 1
  fi
  echo "installing $3 into .servers/$1" >&2
  rm -rf "${servers:?}/$1"
  MAMBA_ROOT_PREFIX=$servers/cache micromamba create -qy -p "$servers/$1" --override-channels -c conda-forge "$3"
  rm -rf "$servers/cache"
}
