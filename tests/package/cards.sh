#!/usr/bin/env bash
# Machines with systemd for the tests of this folder, which read this file with `.`. The first
# argument of such a test is the folder with the amd64 package.
#
# A card is a copy of this machine's files, without its services and without the checkout. systemd
# boots from it in a container that has no network. A power cut kills all its processes at once.
# shellcheck disable=SC2034
# shellcheck source=tests/package/manual.sh
. "$(dirname "${BASH_SOURCE[0]}")/manual.sh"
files=$1 card='' machine='' init=''
# The cards are on a disk, because a data folder in memory raises an alarm.
work=$(mktemp -d /var/tmp/edge-broker-cards.XXXXXX) disk=''
# An overlay cannot keep its changes on another one. A container has a real disk at the checkout.
if [ "$(stat --file-system --format %T "$work")" = overlayfs ]; then
  mkdir -p "$project/target"
  disk=$(mktemp -d "$project/target/cards.XXXXXX")
  mount --bind "$disk" "$work"
fi
config=/etc/edge-broker/edge-broker.toml

cut_power() {
  [ -n "$machine" ] || return 0
  kill -9 "${init:-$machine}" 2>/dev/null || true
  wait "$machine" || true
  machine='' init=''
}

clean_up() {
  [ $? = 0 ] || [ -z "$init" ] || run 'journalctl --unit edge-broker --lines 30' || true
  cut_power
  umount "$work"/*/root ${disk:+"$work"} && rm -rf "$work" ${disk:+"$disk"}
}
trap clean_up EXIT

# new_card NAME: the package lies in /opt, which is the folder of the operator's shell.
new_card() {
  card=$work/$1/root
  mkdir -p "$work/$1"/{changes,work,root}
  mount -t overlay overlay "$card" -o "lowerdir=/,upperdir=$work/$1/changes,workdir=$work/$1/work"
  rm -rf "${card:?}"/{opt,usr/sbin/policy-rc.d} "$card"/etc/systemd/system/*.wants "$card"/etc/rc?.d/*
  rm -rf "$card"/{etc,var/lib,var/lib/private}/edge-broker*
  : >"$card/etc/fstab"
  cp --remove-destination /etc/hosts "$card/etc" # a container has it as a mount, which is not copied
  rm -f "$card/var/lib/man-db/auto-update" # indexing the manual pages slows each installation down
  install -D -t "$card/opt" "$files"/edge-broker_*_amd64.deb
}

# run SCRIPT: in the shell of an operator who is root.
run() {
  nsenter --target "$init" --all env -i -C /opt PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root \
    LANG=C.UTF-8 bash -eo pipefail -c "sudo() { \"\$@\"; }; $1" </dev/null
}

# follow PAGE HEADING [NUMBER]: runs a block of the manual. A person takes a moment to type `status`,
# which says NOT STORING until the first write of a gateway that has just started is on the disk.
follow() {
  local script status='sudo edge-broker status'
  script=$(block "$@") && run "${script//$status/sleep 2; $status}"
}

has_booted() {
  init=$(pgrep --parent "$machine" --exact systemd) && run 'systemctl is-active multi-user.target'
}

boot() {
  local end=$((SECONDS + 120))
  systemd-nspawn --quiet --directory "$card" --register=no --keep-unit --private-network \
    --tmpfs "$project" --boot systemd.unit=multi-user.target </dev/null >"$work/boot.log" 2>&1 &
  machine=$!
  until has_booted >/dev/null 2>&1; do
    kill -0 "$machine" 2>/dev/null || fail "systemd-nspawn has ended: $(tail "$work/boot.log")"
    [ $SECONDS -lt $end ] || fail "the machine does not come up: $(tail "$work/boot.log")"
    sleep 0.2
  done
}
