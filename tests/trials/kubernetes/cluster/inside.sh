#!/usr/bin/env bash
# The cluster's first process, in namespaces of its own (up.sh starts it): network, control plane, nodes.
set -euo pipefail
lan=10.89.0 pods=10.88 services=10.96.0.0/16 user=1000
export PATH=/srv/env/bin:/usr/lib/cni:$PATH

# A private view of the machine: /srv is KUBE_DIR, and nothing is written to the machine's own /var, /run and /tmp.
umount --recursive /sys/fs/cgroup
mount --make-rshared /
mount --rbind "$KUBE_DIR" /srv
mkdir -p /srv/var/{new,work}
mount -t overlay -o lowerdir=/var,upperdir=/srv/var/new,workdir=/srv/var/work overlay /var
mount -t tmpfs tmpfs /run
mount --bind /srv/tmp /tmp
mount -t tmpfs tmpfs /sys/fs/cgroup
for controller in cpu cpuacct cpuset memory devices freezer blkio pids none,name=systemd; do
  mkdir "/sys/fs/cgroup/${controller#*=}"
  mount -t cgroup -o "$controller" cgroup "/sys/fs/cgroup/${controller#*=}"
done
echo 1 >/sys/fs/cgroup/cpuset/cgroup.clone_children

# The kubelet wants these settings of the whole machine: it finds them, and the machine keeps its own.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
  kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  file=/run/sysctl/${setting%=*}
  mkdir -p "${file%/*}"
  echo "${setting#*=}" >"$file"
  mount --bind "$file" "/proc/sys/${setting%=*}"
done

start() { # start NAME COMMAND...: in the background, with a log of its own
  "${@:2}" >>"/srv/log/$1.log" 2>&1 &
  echo $! >"/run/$1.pid"
}
until_done() { until "$@" >/dev/null 2>&1; do sleep 0.2; done; }

ip link set lo up
ip link add lan type bridge
ip address add "$lan.1/24" dev lan
ip link set lan up
echo 1 >/proc/sys/net/ipv4/ip_forward
echo 0 >/proc/sys/net/ipv4/conf/all/send_redirects
echo 0 >/proc/sys/net/ipv4/conf/lan/send_redirects

# Certificates and kubeconfigs are kubeadm's own.
pki=/srv/pki
about=(--cert-dir "$pki" --apiserver-advertise-address "$lan.1" --kubernetes-version "$(kubeadm version -o short)")
start etcd etcd --data-dir /run/etcd --log-level warn
kubeadm init phase certs all "${about[@]}" --service-cidr "$services"
for file in admin super-admin controller-manager scheduler; do
  kubeadm init phase kubeconfig "$file" "${about[@]}" --kubeconfig-dir "$pki"
done

start apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$lan.1" \
  --tls-cert-file "$pki/apiserver.crt" --tls-private-key-file "$pki/apiserver.key" --client-ca-file "$pki/ca.crt" \
  --kubelet-client-certificate "$pki/apiserver-kubelet-client.crt" \
  --kubelet-client-key "$pki/apiserver-kubelet-client.key" --kubelet-preferred-address-types InternalIP \
  --service-account-issuer https://kubernetes.default.svc.cluster.local \
  --service-account-key-file "$pki/sa.pub" --service-account-signing-key-file "$pki/sa.key" \
  --service-cluster-ip-range "$services" --authorization-mode Node,RBAC \
  --enable-admission-plugins NodeRestriction --allow-privileged

node() { # node N: a network namespace with a container runtime, a kubelet and a kube-proxy
  local name=n$1 dir=/srv/n$1 enter=(nsenter "--net=/run/netns/n$1")
  mkdir -p "$dir/cni"
  ip netns add "$name"
  ip link add "$name" type veth peer name eth0 netns "$name"
  ip link set "$name" master lan up
  ip -n "$name" link set lo up
  ip -n "$name" address add "$lan.1$1/24" dev eth0
  ip -n "$name" link set eth0 up
  ip -n "$name" route add default via "$lan.1"
  ip route add "$pods.$1.0/24" via "$lan.1$1"
  "${enter[@]}" sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
  for controller in /sys/fs/cgroup/*; do mkdir "$controller/$name"; done

  cat >"$dir/containerd.toml" <<TOML
version = 2
root = "$dir/containerd"
state = "/run/$name"
[grpc]
address = "$dir/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:1"
restrict_oom_score_adj = true  # this machine's root may not lower it
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "$dir/cni"
TOML
  cat >"$dir/cni/pods.conflist" <<JSON
{"cniVersion": "1.0.0", "name": "$name", "plugins": [{"type": "bridge", "bridge": "pods", "isGateway": true,
 "hairpinMode": true, "ipam": {"type": "host-local", "ranges": [[{"subnet": "$pods.$1.0/24"}]],
 "routes": [{"dst": "0.0.0.0/0"}]}}]}
JSON
  cat >"$dir/kubelet.yaml" <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: false}, x509: {clientCAFile: $pki/ca.crt}}
cgroupDriver: cgroupfs
cgroupRoot: /$name
clusterDNS: [$lan.1]
clusterDomain: cluster.local
containerRuntimeEndpoint: unix://$dir/containerd.sock
evictionHard: {memory.available: 200Mi, nodefs.available: 1Gi, imagefs.available: 1Gi}
failCgroupV1: false
imageGCHighThresholdPercent: 100
oomScoreAdj: 0
podLogsDir: $dir/logs
resolvConf: ""
YAML
  start "containerd-$name" "${enter[@]}" containerd --config "$dir/containerd.toml"
  kubeadm init phase kubeconfig kubelet "${about[@]}" --kubeconfig-dir "$dir" --node-name "$name"
  until_done ctr --address "$dir/containerd.sock" version
  ctr --address "$dir/containerd.sock" --namespace k8s.io images import /srv/pause.tar
  # One after the other: all kubelets create the same socket for device plugins.
  if [ "$1" -gt 1 ]; then until_done kubectl get node "n$(($1 - 1))"; fi
  start "kubelet-$name" "${enter[@]}" kubelet --config "$dir/kubelet.yaml" --kubeconfig "$dir/kubelet.conf" \
    --root-dir "$dir/kubelet" --cert-dir "$dir/pki" --node-ip "$lan.1$1" --hostname-override "$name" \
    --node-labels "topology.kubernetes.io/zone=$name"
  until_done kubectl get node "$name"
  start "proxy-$name" "${enter[@]}" kube-proxy --kubeconfig "$pki/admin.conf" --hostname-override "$name" \
    --cluster-cidr "$pods.0.0/16" --conntrack-max-per-core 0 --conntrack-min 0 \
    --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 --oom-score-adj 0
  until_done "${enter[@]}" kubectl --server https://10.96.0.1 get --raw /readyz  # by the proxy's rules
}

export KUBECONFIG=$pki/super-admin.conf
for ((n = 1; n <= NODES; n++)); do
  node "$n" &
  nodes+=($!)
done
until_done kubectl get --raw /readyz
# Volumes are folders that this one makes, and that the user of the pods has to own: fsGroup does nothing for them.
install -d -o "$user" /tmp/hostpath_pv
chown "$user" "$pki"/{controller-manager.conf,sa.key,ca.crt}
start controllers setpriv --reuid "$user" --regid "$user" --clear-groups kube-controller-manager --kubeconfig "$pki/controller-manager.conf" --leader-elect=false \
  --root-ca-file "$pki/ca.crt" --service-account-private-key-file "$pki/sa.key" \
  --use-service-account-credentials --enable-hostpath-provisioner
start scheduler kube-scheduler --kubeconfig "$pki/scheduler.conf" --leader-elect=false
kubectl create clusterrolebinding kubeadm:cluster-admins --clusterrole cluster-admin --group kubeadm:cluster-admins
kubectl apply -f - <<YAML
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: standard, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/host-path
YAML

# Answers, and "no such name", live for 30 s, as in clusters that kubeadm makes.
cat >/srv/Corefile <<CONF
.:53 {
  bind $lan.1
  kubernetes cluster.local in-addr.arpa {
    kubeconfig $pki/admin.conf
    ttl 30
  }
  cache 30
}
CONF
start coredns coredns -conf /srv/Corefile
printf 'nameserver %s\nsearch default.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n' "$lan.1" >/srv/resolv.conf

for node in "${nodes[@]}"; do wait "$node"; done
ip route add "$services" via "$lan.11"  # the first node's proxy serves this network too
kubectl wait --for condition=Ready node --all --timeout 1m
until_done kubectl get serviceaccount default  # without it the first pods are refused
touch /srv/ready
wait
