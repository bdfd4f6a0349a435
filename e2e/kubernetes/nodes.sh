# shellcheck shell=bash disable=SC2154
# The commands 'kube node ...'. The script kube sources this file, and defines the variables that it lacks.
#
# A worker is a set of namespaces inside the cluster's, with its own kubelet, kube-proxy, containerd and pod subnet. A
# veth pair connects it to the first node, which routes between all of them. Apart from worker_inside, these functions
# run on the first node.

select_worker() { # NAME: sets name, its directory home, its subnet $net.0/24, and link, the first node's end of the pair
  name=$1 home=$dir/nodes/$1
  [ -f "$home/net" ] || die "there is no node $name: run 'kube node start $name'"
  net=$(cat "$home/net"); link=node${net##*.}
}
worker_init() { dir=$home init; }
on_worker() { # COMMAND...
  local pid; pid=$(worker_init) || die "node $name is off"
  nsenter -t "$pid" -n -m -p -u -i --wdns="$PWD" "$@"
}

create_worker() { # NAME
  [[ $1 =~ ^[a-z][a-z0-9-]{0,40}[a-z0-9]$ && $1 != node ]] ||
    die "$1: use a name of lowercase letters, digits and dashes, other than 'node'"
  mkdir -p "$dir/nodes"; exec 9<"$dir/nodes"; flock 9
  [ ! -d "$dir/nodes/$1" ] || return 0
  local subnet=$((201 + $(ls "$dir/nodes" | wc -l))) file controllers
  [ $subnet -le 255 ] || die "no subnet is left for another node"
  if [ $subnet = 201 ]; then
    # Packets for a worker that is off vanish in this link, and cause no ICMP error.
    ip link add void type veth peer name void-end; ip link set void up arp off; ip link set void-end up
    # The first node's pods take all addresses for neighbours. Both settings are per network namespace.
    echo 1 >/proc/sys/net/ipv4/conf/pods/proxy_arp; echo 0 >/proc/sys/net/ipv4/neigh/pods/proxy_delay
  fi

  mkdir -p "$dir/nodes/$1"/{log,cni,var-lib,var-log}; echo "10.244.$subnet" >"$dir/nodes/$1/net"
  select_worker "$1"; cd "$home"
  ip route add "$net.0/24" dev void metric 9
  for file in containerd.toml kubelet.yaml; do
    sed -E "s#$dir/(containerd|cni|kubelet)#$home/\1#" "$dir/$file" >$file
  done
  jq --arg net "$net" '.plugins[0].ipam += {ranges: [[{subnet: "\($net).0/24"}]],
    routes: [{dst: ("10.244.0.0/16", "10.96.0.0/16"), gw: "\($net).1"}]}' "$dir/cni/pods.conflist" >cni/pods.conflist
  ln -s "$dir"/{pki,resolv.conf} .
  { cat "$dir/hosts"; echo "$net.1 $name"; } >hosts
  while read -r controllers _; do
    echo "$controllers /sys/fs/cgroup/${controllers#name=}/node-$name"
  done <"$dir/kube-test.cgroups" >kube-test.cgroups
}

worker_inside() { # NAME: runs first in the worker's namespaces
  select_worker "$1"; boot "$name" "$home" "$net.1/24"
  serve containerd containerd --config containerd.toml
  within 60 ip link set uplink up
  local subnet
  for subnet in 10.244.0.0/16 10.96.0.0/16; do ip route add $subnet via "$node" dev uplink onlink src "$net.1"; done
  within 300 rm has-images
  # The kubelet exits if containerd is still recovering its pods.
  within 120 grep -q 'Start streaming server' log/containerd.log || true
  serve kubelet kubelet --config kubelet.yaml --kubeconfig "$dir/kubeconfig" --root-dir "$home/kubelet" \
    --node-ip "$net.1"
  serve addons /usr/bin/python3 "$dir/addons.py" "$node"
  within 120 kubectl get node "$name" || true
  serve kube-proxy kube-proxy --config "$dir/kube-proxy.yaml"
  wait
}

list_images() { "$@" ctr -n k8s.io images ls | awk 'NR > 1 && $1 !~ /^sha256:/ { print $1, $3 }' | sort; }
copy_images() { # those that the worker lacks
  local image
  for image in $(comm -23 <(list_images) <(list_images on_worker) | cut -d' ' -f1); do
    ctr -n k8s.io images export - "$image" | on_worker ctr -n k8s.io images import - >/dev/null
  done
}

worker_settled() { # succeeds once the worker is usable, or has failed
  [ -s "$home/failed" ] || ! worker_init || {
    on_worker timeout 1 bash -c ": </dev/tcp/10.96.0.1/443 && : </dev/tcp/127.0.0.1/10250" &&
      kubectl get node "$name" -o json | jq -e 'all(.spec.taints[]?; .key | test("not-ready|unreachable") | not) and
        any(.status.conditions[]; .type == "Ready" and .status == "True")'
  }
}
start_worker() {
  if ! worker_init >/dev/null; then
    kill_worker; rm -f "$home"/{failed,has-images}
    spawn "$home" "$name"
    ip link add "$link" up type veth peer name uplink netns "$(worker_init)"
    ip route add "$net.0/24" via "$net.1" dev "$link" onlink src "$node"
    within 60 on_worker ctr version || { kill_worker; die "containerd did not start; see $home/log"; }
    copy_images; touch "$home/has-images"
  fi
  within 300 worker_settled && worker_init >/dev/null && [ ! -s "$home/failed" ] ||
    die "node $name did not start; see $home/log. $(cat "$home/failed" 2>/dev/null)"
}

# The link goes first, so that nobody hears the sockets close.
kill_worker() { ip link del "$link" 2>/dev/null || true; dir=$home halt; }

cut_worker() { # PORT...: the rules are on the worker, so that both sides only get no response
  local port ports=
  for port; do [[ $port =~ ^[0-9]+$ ]] || die "$port is not a port"; ports+=${ports:+, }$port; done
  on_worker nft -f - <<END
table ip cut
delete table ip cut
table ip cut {
  chain in {
    type filter hook prerouting priority raw
    ${ports:+ip saddr $node meta l4proto { tcp, udp \} th sport { $ports \} accept}
    iifname uplink drop
  }
  chain out {
    type filter hook postrouting priority raw
    ${ports:+ip daddr $node meta l4proto { tcp, udp \} th dport { $ports \} accept}
    oifname uplink drop
  }
}
END
}

node_command() { # VERB NAME [PORT...]
  case ${1:-}:$# in
    start:2 | kill:2 | heal:2 | cut:[2-9]) ;;
    *) die "usage: kube node start|kill|heal NAME, or kube node cut NAME [PORT...]";;
  esac
  [ "$(cat /run/kube-test 2>/dev/null)" = "$dir" ] || enter KUBE_TOOLS="$tools" bash "$self" node "$@"
  [ "$1" != start ] || create_worker "$2"
  select_worker "$2"; exec 9<"$home"; flock 9
  case $1 in
    start) start_worker;;
    kill) kill_worker;;
    cut) cut_worker "${@:3}";;
    heal) on_worker nft 'table ip cut; delete table ip cut';;
  esac
}
