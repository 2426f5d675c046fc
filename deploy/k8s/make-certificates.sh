#!/bin/sh
# Makes or renews the secrets of the production overlay without cert-manager: make-certificates.sh FOLDER [NAMESPACE]
# FOLDER gets the CA, whose key stays out of the cluster, and the certificates. They last a year: run it again
# with the same FOLDER before then. Servers take up the new ones without a restart.
set -eu
case ${1:-} in "" | -*) echo "usage: $0 FOLDER [NAMESPACE]" >&2; exit 2 ;; esac
folder=$1 namespace=${2:-streamkeep}
kube() { kubectl --namespace "$namespace" "$@"; }
new_key() { openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$1"; }

# Servers with certificates of two CAs would refuse each other.
in_use=$(kube get secret coordinator-tls --ignore-not-found --output 'go-template={{index .data "ca.crt" | base64decode}}')
if [ -n "$in_use" ] && [ "$in_use" != "$(cat "$folder/ca.crt" 2>/dev/null)" ]; then
  echo "the secrets in $namespace are from a CA that is not in $folder: give the folder of the first run" >&2
  exit 1
fi

umask 077
mkdir -p "$folder"
if [ ! -e "$folder/ca.crt" ]; then
  new_key "$folder/ca.key"
  openssl req -x509 -key "$folder/ca.key" -subj "/CN=Streamkeep CA" -days 3650 \
    -addext keyUsage=critical,keyCertSign,cRLSign -out "$folder/ca.crt"
fi

issue() { # issue NAME EXTENSION...
  name=$1 stem=$folder/$1
  shift
  new_key "$stem.key"
  printf '%s\n' basicConstraints=critical,CA:FALSE authorityKeyIdentifier=keyid "$@" >"$stem.ext"
  openssl req -new -key "$stem.key" -subj "/CN=$name" |
    openssl x509 -req -CA "$folder/ca.crt" -CAkey "$folder/ca.key" -set_serial "0x$(openssl rand -hex 16)" \
      -days 365 -extfile "$stem.ext" -out "$stem.crt"
  rm "$stem.ext"
  # Server-side, or kubectl would copy the key into an annotation.
  kube create secret generic "$name-tls" --type kubernetes.io/tls --dry-run=client --output yaml \
    --from-file "tls.crt=$stem.crt" --from-file "tls.key=$stem.key" --from-file "ca.crt=$folder/ca.crt" |
    kube apply --server-side --filename -
}

kubectl get namespace "$namespace" >/dev/null 2>&1 || kubectl create namespace "$namespace" --save-config
issue coordinator extendedKeyUsage=serverAuth,clientAuth subjectAltName=DNS:streamkeep
issue broker extendedKeyUsage=serverAuth,clientAuth subjectAltName=DNS:streamkeep
issue admin extendedKeyUsage=clientAuth
issue connect extendedKeyUsage=clientAuth
issue console extendedKeyUsage=clientAuth
issue mirror extendedKeyUsage=clientAuth
issue backup extendedKeyUsage=clientAuth
issue registry extendedKeyUsage=serverAuth,clientAuth \
  "subjectAltName=DNS:streamkeep-registry,DNS:streamkeep-registry.$namespace.svc"
