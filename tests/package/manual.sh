#!/usr/bin/env bash
# The functions that the tests of this folder share. They read this file with `.`.

project=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd -P)

proved() { echo "proved package: $*"; }
fail() { echo "FAILED: $*" >&2; exit 1; }

# block PAGE HEADING [NUMBER [LANGUAGE]]: a block of the manual, counted from 1 below its heading.
block() {
  awk -v heading="$2" -v number="${3:-1}" -v fence="\`\`\`${4:-sh}" '
    /^```/ { is_block = !is_block; is_wanted = is_below && $0 == fence && ++seen == number; next }
    !is_block && sub(/^#+ /, "") { is_below = $0 == heading }
    is_wanted' "$project/docs/$1" | grep . || fail "docs/$1 has no block ${3:-1} below '$2'"
}

# has TEXT WORDS…: fails unless the text contains each of them.
has() {
  local words
  for words in "${@:2}"; do
    [[ $1 = *"$words"* ]] || { echo "FAILED: no '$words' in:"$'\n'"${1:0:4000}" >&2; return 1; }
  done
}

# within SECONDS COMMAND…: repeats it until it succeeds.
within() {
  local end=$((SECONDS + $1))
  until "${@:2}" >/dev/null 2>&1; do
    [ $SECONDS -lt $end ] || { "${@:2}" || fail "not within $1 s: ${*:2}"; }
    sleep 0.2
  done
}
