#!/bin/sh
# Gives the services in this folder their rights, and the cluster its bucket. Run it on the workstation, after
# `streamctl cluster init`. It can be repeated. If streamctl is not in PATH, set STREAMCTL to its path.
set -eu
folder=$(dirname "$0")
. "$folder/machine-1/machine.env"

admin() {
    "${STREAMCTL:-streamctl}" "$@" --bootstrap "$STREAMKEEP_BOOTSTRAP" --timeout 120 \
        --ca-file "$folder/ca.crt" --certificate-file "$folder/admin.crt" --key-file "$folder/admin.key"
}

has() {
    ls "$folder"/machine-*/"streamkeep-$1.service" >/dev/null 2>&1
}

create_user() {
    users=$(admin user list --output name)
    echo "$users" | grep -qx "$1" || admin user create "$1" --new-password-file "$2"
}

# A star leaves out the cluster's own topics.
let_describe_all() {
    admin acl add "$1" --operation describe --topic '*' --group '*'
    admin acl add "$1" --operation describe --topic __ --prefix
}

if has registry; then
    admin acl add User:registry --role registry
fi
if has monitor; then
    admin acl add User:monitor --role monitor
fi
if has console; then
    admin acl add User:console --operation describe --cluster
    let_describe_all User:console
fi

# The console and the registry accept passwords, but not certificates.
if has console || has registry; then
    create_user admin "$folder/admin.password"
fi
if has console && has registry; then
    create_user console "$folder/machine-1/console.password"
    admin acl add User:console --operation read,write,delete,alter --subject '*'
fi

# This comes last, so that a bucket that cannot be used yet holds up no other service.
if has backup; then
    admin acl add User:backup --operation alter,cluster-action --cluster
    let_describe_all User:backup
    admin tier enable "$BUCKET" --backup-interval 1h
    @USERS_GRANT@
fi
