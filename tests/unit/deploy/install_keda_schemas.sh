#!/usr/bin/env bash
# Copies the schemas that KEDA publishes in its Go module into .servers/keda, unless they are there already.
set -euo pipefail
. "$(dirname "$0")/../../support/conda_forge.sh"
version=v2.20.2
target=$servers/keda
[ "$(cat "$target/version" 2>/dev/null)" = $version ] && exit

command -v go >/dev/null || from_conda_forge go go go-nocgo
PATH=$PATH:$servers/go/bin
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
(cd "$work" && GOMODCACHE=$work/modules go mod download -modcacherw github.com/kedacore/keda/v2@$version)
module=$work/modules/github.com/kedacore/keda/v2@$version
mkdir -p "$target"
install -m 644 "$module/config/crd/bases/keda.sh_scaledobjects.yaml" "$module/schema/generated/scalers-schema.json" "$target"
echo $version >"$target/version"
