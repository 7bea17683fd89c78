#!/usr/bin/env bash
# The names and functions that the scripts of this folder share. They read this file with `.`.
# shellcheck disable=SC2034

package=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
project=${package%/*/*}
all_targets=(amd64 aarch64 armv7 armv6)
# A trial of a release has a version of its own.
version=${EDGE_PACKAGE_VERSION:-$(sed -n 's/^version = "\(.*\)"/\1/p' "$project/Cargo.toml")}

# No result depends on the time of the build, or on the language and the umask of its user.
: "${SOURCE_DATE_EPOCH:=$(git -C "$project" log -1 --format=%ct 2>/dev/null ||
  stat -c %Y "$project/CHANGELOG.md")}"
export SOURCE_DATE_EPOCH LC_ALL=C.UTF-8
umask 022

die() { echo "package/${0##*/}: $*" >&2; exit 1; }
say() { echo "== $*"; }

# usage: prints the comment at the top of the script, and ends it.
usage() { sed -n '2,/^[^#]/s/^# \{0,1\}//p' "$package/${0##*/}"; exit 64; }

# packages NAME…: installs those that are missing.
packages() {
  local name said missing=()
  for name in "$@"; do dpkg -s "$name" >/dev/null 2>&1 || missing+=("$name"); done
  [ ${#missing[@]} -gt 0 ] || return 0
  local line="apt-get install -y --no-install-recommends ${missing[*]}"
  [ "$(id -u)" = 0 ] || die "run this first: sudo $line"
  say "installing ${missing[*]}"
  said=$({ apt-get update && DEBIAN_FRONTEND=noninteractive $line; } 2>&1) ||
    die "apt-get failed: $(tail -5 <<<"$said")"
}

# triple TARGET: Rust's name for it.
triple() {
  case $1 in
    amd64) echo x86_64-unknown-linux-musl ;;
    aarch64) echo aarch64-unknown-linux-musl ;;
    armv7) echo armv7-unknown-linux-musleabihf ;;
    armv6) echo arm-unknown-linux-musleabihf ;;
    *) die "no target '$1'; there are: ${all_targets[*]}" ;;
  esac
}

# budget TARGET: the most bytes that its program may have in a release.
budget() {
  case $1 in
    amd64) echo 25500000 ;;
    aarch64) echo 19500000 ;;
    armv7) echo 21100000 ;;
    armv6) echo 21600000 ;;
  esac
}

# emulator TARGET: sets `emulator` to the words that run its program here. They may be none.
emulator() {
  case $1-$(uname -m) in
    amd64-x86_64 | aarch64-aarch64) emulator=() ;;
    amd64-*) emulator=(qemu-x86_64) ;;
    aarch64-*) emulator=(qemu-aarch64 -cpu cortex-a53) ;;
    armv7-*) emulator=(qemu-arm -cpu cortex-a7) ;;
    armv6-*) emulator=(qemu-arm -cpu arm1176) ;;
  esac
}

# settle FOLDER: gives all that is in it the usual permissions and the date of the source.
settle() {
  chmod -R u=rwX,go=rX,a-s "$1"
  find "$1" -exec touch --no-dereference --date "@$SOURCE_DATE_EPOCH" {} +
}

# archive FOLDER FILE: packs what is in the folder, so that the same files give the same bytes.
archive() {
  settle "$1"
  (cd "$1" && tar --create --format=ustar --sort=name --owner=0 --group=0 --numeric-owner -- *) |
    XZ_OPT='' XZ_DEFAULTS='' xz --threads=1 >"$2"
}
