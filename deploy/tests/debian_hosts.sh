# shellcheck shell=bash
# Clean Debian systems for the tests of the package. The caller sets HOSTS to their addresses, and calls start_hosts.
#
# Each system is a container that boots systemd in its own user and network namespaces. The containers can reach only
# each other.

# A program that was linked on Ubuntu 24.04 needs glibc 2.39, which Debian 12 lacks.
SUITE=trixie
BASE_PACKAGES=bind9-dnsutils,curl,systemd,systemd-sysv,dbus,logrotate,openssh-server,openssh-client,python3
BASE=target/debian-$SUITE-$(cksum <<<$BASE_PACKAGES | cut -d' ' -f1)
DEADLINE_SECONDS=120

[ "$(id -u)" = 0 ] || fail "this check starts containers, so it must run as root"
install_debian debian-archive-keyring debootstrap iproute2 openssh-client systemd-container

WORK=$(mktemp -d)
# By host: the process ID of systemd-nspawn, and of the container's systemd.
declare -A CONTAINER INIT

# Prints the control groups that this script creates for its containers. A host's own systemd makes them unnecessary.
own_cgroups() {
  [ ! -d /run/systemd/system ] || return 0
  local hierarchy
  for hierarchy in /sys/fs/cgroup{,/systemd,/unified}; do
    if [ -e "$hierarchy/cgroup.procs" ]; then echo "$hierarchy/coterie-debian-$$"; fi
  done
}

clean_up() {
  local status=$? host group
  set +e
  if [ $status -ne 0 ]; then
    for host in "${!CONTAINER[@]}"; do
      step "the end of the log of $host"
      on "$host" "journalctl --no-pager --lines 25 --unit 'coterie-*' --unit 'scheduler*' --unit 'client-*'" || tail "$WORK/$host.console"
    done
  fi
  # systemd-nspawn shuts its container down on SIGTERM.
  kill "${CONTAINER[@]}" 2>/dev/null
  wait
  for group in $(own_cgroups); do find "$group" -depth -type d -delete; done
  rm -rf "$WORK" /run/systemd/nspawn/propagate/coterie-$$-*
}
trap clean_up EXIT

# on HOST SCRIPT: runs the script as root in the host's container. It stops at the first command that fails.
on() {
  timeout $DEADLINE_SECONDS nsenter --target "${INIT[$1]:-}" --all \
    env -i HOME=/root PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive bash -ec "cd; $2" </dev/null
}

# expect HOST DESCRIPTION SCRIPT
expect() { on "$1" "$3" || fail "$1: expected that $2"; }

# wait_until DESCRIPTION COMMAND...
wait_until() {
  local end=$((SECONDS + DEADLINE_SECONDS))
  until "${@:2}" >"$WORK/awaited" 2>&1; do
    [ $SECONDS -lt $end ] || fail "waited $DEADLINE_SECONDS s until $1"$'\n'"$(cat "$WORK/awaited")"
    sleep 0.2
  done
}

# prints PATTERN COMMAND...
prints() { [[ $("${@:2}") =~ $1 ]]; }

create_base() {
  [ ! -d "$BASE" ] || return 0
  rm -rf "$BASE.partial"
  debootstrap --variant=minbase --include=$BASE_PACKAGES "$SUITE" "$BASE.partial" >/dev/null
  mv "$BASE.partial" "$BASE"
}

has_booted() {
  INIT[$1]=$(pgrep --parent "${CONTAINER[$1]}" --exact systemd) && on "$1" "systemctl is-active multi-user.target"
}

create_host() {
  local root=$WORK/$1
  cp -a "$BASE" "$root"
  echo "host-${1##*.}" >"$root/etc/hostname"
  install -D -m 600 "$WORK/ssh" "$root/root/.ssh/id_ed25519"
  cp "$WORK/ssh.pub" "$root/root/.ssh/authorized_keys"
  echo "* $(cat "$BASE/etc/ssh/ssh_host_ed25519_key.pub")" >"$root/root/.ssh/known_hosts"
}

boot() {
  local host=$1 root=$WORK/$1 group options=()
  (
    for group in $(own_cgroups); do
      mkdir -p "$group/$host"
      echo $BASHPID >"$group/$host/cgroup.procs"
      options=(--keep-unit)
    done
    exec systemd-nspawn --directory "$root" --machine "coterie-$$-${host##*.}" --boot --register=no "${options[@]}" \
      --private-network --private-users=pick --private-users-ownership=chown --link-journal=no --resolv-conf=off \
      --console=read-only </dev/null >"$root.console" 2>&1
  ) &
  CONTAINER[$host]=$!
}

# Connects the hosts to a bridge in the network namespace of the first one.
connect() {
  local host switch=(nsenter --target "${INIT[${HOSTS[0]}]}" --net ip)
  "${switch[@]}" link add switch up type bridge
  for host in "${HOSTS[@]}"; do
    "${switch[@]}" link add "port${host##*.}" up master switch type veth peer name eth0 netns "${INIT[$host]}"
    nsenter --target "${INIT[$host]}" --net sh -ec "ip address add $host/24 dev eth0; ip link set eth0 up"
  done
}

# deliver FILE: makes the file the only package in root's home directory on every host.
deliver() {
  local host
  for host in "${HOSTS[@]}"; do
    rm -f "$WORK/$host"/root/coterie_*.deb
    install -m 644 "$1" "$WORK/$host/root/"
  done
}

start_hosts() {
  local host
  create_base
  ssh-keygen -q -t ed25519 -N '' -f "$WORK/ssh"
  for host in "${HOSTS[@]}"; do create_host "$host"; done
  for host in "${HOSTS[@]}"; do boot "$host"; done
  for host in "${HOSTS[@]}"; do wait_until "$host has booted" has_booted "$host"; done
  connect
}

# check_peer_cannot_read_key HOST: the host runs both units, and the peer joins. A hook of the peer tries every way to the key.
check_peer_cannot_read_key() {
  install -m 755 /dev/stdin "$WORK/$1/usr/local/bin/read-key" <<'END'
#!/bin/sh
seed=$(systemctl show --value --property MainPID coterie-seed)
key=$(echo /etc/coterie/seed_*.key)
for file in /etc/coterie/seeds.csv "$key" "/proc/$seed/root$key" "/proc/$seed/environ" /var/lib/coterie/.; do
  if [ "$seed" != 0 ] && ! LC_ALL=C head -c 1 "$file" 2>&1 | grep -q 'Permission denied'; then echo "$file"; fi
done >/run/coterie/readable.new
mv /run/coterie/readable.new /run/coterie/readable
END
  on "$1" "echo COTERIE_ON_EVENT=/usr/local/bin/read-key >>/etc/coterie/peer.env; systemctl restart coterie-peer"
  wait_until "the hook has run" on "$1" "test -e /run/coterie/readable"
  [ "$(on "$1" "cat /run/coterie/readable")" = /etc/coterie/seeds.csv ] ||
    fail "$1: the peer's hook must read only the seed list, but reads: $(on "$1" "cat /run/coterie/readable")"
  on "$1" "rm /run/coterie/readable; sed -i /read-key/d /etc/coterie/peer.env"
}
