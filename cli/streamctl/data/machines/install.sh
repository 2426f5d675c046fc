#!/bin/sh
# Installs this folder on its machine, and starts its units. It can be repeated, and restarts nothing.
#
#   install.sh              on the machine, as root
#   install.sh USER@HOST    over ssh, as root or as a user whose sudo needs no password
set -eu
cd "$(dirname "$0")"
PATH=$PATH:/usr/sbin:/sbin
settings=/etc/streamkeep
checksums=$settings/.installed

fail() {
    echo "Error: $*" >&2
    exit 1
}

install_over_ssh() {
    # COPYFILE_DISABLE keeps the tar of macOS from adding files of its own.
    COPYFILE_DISABLE=1 tar -chf - -- * | ssh "$1" '
        set -e
        copy=$(mktemp -d)
        trap "rm -rf $copy" EXIT
        tar -xmof - -C "$copy"
        if [ "$(id -u)" = 0 ]; then sh "$copy/install.sh"; else sudo -n sh "$copy/install.sh"; fi'
}

variable() {
    sed -n "s/^$1=//p" "$2" | tr -d "[]'\""
}

check_machine() {
    [ "$(id -u)" = 0 ] || fail "run this as root on the machine, or name the machine: $0 root@HOST"
    [ -x /opt/streamkeep/bin/streamctl ] || fail "first install Streamkeep into the virtual environment /opt/streamkeep"
    /opt/streamkeep/bin/python -I - "$(variable ADDRESS machine.env)" <<'END'
import ipaddress, socket, sys

host = sys.argv[1]
try:
    family, *_, address = socket.getaddrinfo(host, 0)[0]
    socket.socket(family).bind(address)
except OSError as error:
    sys.exit(f"Error: this folder is for {host}, which is not an address of this machine: {error.strerror}")
if ipaddress.ip_address(address[0]).is_loopback and host not in (address[0], "localhost"):
    sys.exit(f"Error: {host} means {address[0]} here, which no other machine can reach; correct /etc/hosts")
END
    if [ -e $settings/machine.env ] && [ "$(variable ID $settings/machine.env)" != "$(variable ID machine.env)" ]; then
        fail "$settings belongs to machine $(variable ID $settings/machine.env); install that machine's folder"
    fi
    # A certificate's first line has its serial number. While the CA is being changed, the files share only one.
    if [ -e $settings/ca.crt ] && ! sed -n '/BEGIN/{n;p;}' ca.crt | grep -qFf - $settings/ca.crt; then
        fail "$settings has another cluster's CA. To give that cluster up, stop its units, and remove $settings and /var/lib/streamkeep"
    fi
}

create_users() {
    sed -n 's/^User=//p' ./*.service | sort -u | while read -r user; do
        id "$user" >/dev/null 2>&1 ||
            useradd --system --user-group --home-dir "/var/lib/$user" --shell /usr/sbin/nologin "$user"
    done
}

# put FILE DIRECTORY MODE GROUP installs a file, unless the machine's copy was edited since it was installed.
put() {
    target=$2/$1
    if ! cmp -s "$1" "$target"; then
        install -m "$3" -g "$4" "$1" "$target.new"
        if [ -e "$target" ]; then
            if ! sha256sum <"$target" | cmp -s - "$checksums/$1"; then
                echo "Kept $target, which was edited on this machine. This folder's version is $target.new." >&2
                return
            fi
            case $1 in
            *.crt | *.key | tier-keys) echo "Replaced $target, which needs no restart." ;;
            *) echo "Replaced $target. Running units use it after a restart." ;;
            esac
        fi
        mv "$target.new" "$target"
    fi
    sha256sum <"$1" >"$checksums/$1"
}

install_files() {
    install -d -m 755 $settings
    install -d -m 700 $checksums
    for file in *; do
        case $file in
        install.sh) ;;
        *.service | *.timer) put "$file" /etc/systemd/system 644 root ;;
        *.crt) put "$file" $settings 644 root ;;
        console.* | registry.* | gateway.*)
            unit=streamkeep-${file%%.*}.service
            [ ! -e "$unit" ] || put "$file" $settings 640 "$(id -gn "$(variable User "$unit")")"
            ;;
        *) put "$file" $settings 640 "$(id -gn "$(variable User streamkeep-broker.service)")" ;;
        esac
    done
}

start_units() {
    systemctl daemon-reload
    for unit in *.service *.timer; do
        if grep -qs '^\[Install\]' "$unit"; then
            systemctl enable --now "$unit"
        fi
    done
}

case $#:${1-} in
0:)
    check_machine
    create_users
    install_files
    start_units
    echo "Installed machine $(variable ID machine.env). \`journalctl -u 'streamkeep-*'\` shows its logs."
    ;;
1:[!-]*) install_over_ssh "$1" ;;
*) fail "usage: $0 [USER@HOST]" ;;
esac
