# Sourced by scripts/cluster and scripts/sentinel.
# shellcheck shell=bash

# Replaces the shell with RUSSET_BIN; by default with the release build of a checkout, or the installed program.
exec_russet() {
  local program=${RUSSET_BIN:-}
  if [ -z "$program" ] && [ -f Cargo.toml ]; then
    program=${CARGO_TARGET_DIR:-target}/release/russet
    "$program" cluster --help >/dev/null 2>&1 || build_russet "$program"
  fi
  exec "${program:-russet}" "$@"
}

# Builds an optimized server at the path $1. A later `cargo build --release` replaces it with a fully optimized one.
build_russet() {
  echo "Building Russet. The first build takes 10 to 15 minutes on two cores; scripts/test reuses a part of it." >&2
  cargo build --profile test --config .cargo/quick-start.toml --bin russet
  mkdir -p "${1%/*}"
  install "${CARGO_TARGET_DIR:-target}/debug/russet" "$1"
}

# Runs `russet TOOL local ACTION`, or prints the calling script's header as its usage.
exec_local() {
  local tool=$1 action=${2:-}
  case $action in
    start) exec_russet "$tool" local start -- "${@:3}" ;;
    status | stop | destroy) exec_russet "$tool" local "$action" --yes ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "${here:?}/${0##*/}"; exit 2 ;;
  esac
}
