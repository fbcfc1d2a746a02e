# Runs the recipe whose source is the first argument against the port in the second.
# shellcheck shell=bash
set -u
port=$2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work" || exit
redis-cli() { command redis-cli -h 127.0.0.1 -p "$port" "$@"; }
eval "$1"

status=0
expect() {
  if [ "$2" != "$3" ]; then
    echo "$1: $3 instead of $2"
    status=1
  fi
}

# The holder exits without releasing its lease.
(
  holder=$BASHPID
  # shellcheck disable=SC2329 # The recipe calls it.
  query_origin() { kill "$holder"; }
  read_through user
)
(
  for _ in 1 2 3 4 5; do read_through user & done
  wait
) >values.log
expect "values after a dead holder" 5 "$(grep -c Ada values.log)"
expect "queries after a dead holder" 1 "$(grep -c user queries.log)"

redis-cli CONFIG SET maxmemory-policy noeviction maxmemory 1
expect "the value on a full server" Ada "$(read_through full)"
redis-cli CONFIG SET maxmemory 0

query_origin() {
  redis-cli ACL SETUSER default -cache.set >/dev/null
  echo Ada
}
expect "the value of a failed fill" Ada "$(read_through unfilled)"
expect "leases after a failed fill" 1 "$(redis-cli INFO stats | grep -c leases_active:0)"

[ $status = 0 ] && echo "all checks passed"
