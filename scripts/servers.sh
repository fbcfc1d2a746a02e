# Sourced by scripts/cluster and scripts/sentinel.
# shellcheck shell=bash

target_dir=${CARGO_TARGET_DIR:-target}
built_program=$target_dir/release/russet

# Replaces the shell with RUSSET_BIN; by default with the release build of a checkout, or the installed program.
exec_russet() {
  if uses_checkout; then
    is_built || build_russet
    exec "$built_program" "$@"
  fi
  exec "${RUSSET_BIN:-russet}" "$@"
}

uses_checkout() {
  [ -z "${RUSSET_BIN:-}" ] && [ -f Cargo.toml ]
}

is_built() {
  "$built_program" cluster --help >/dev/null 2>&1
}

# Builds an optimized server. A later `cargo build --release` replaces it with a fully optimized one.
build_russet() {
  echo "Building Russet. The first build takes 5 to 10 minutes on two cores; scripts/test reuses it." >&2
  local started=$target_dir/quick-build-started
  mkdir -p "$target_dir/release"
  touch "$started"
  cargo build --profile test --config .cargo/quick-start.toml --bin russet
  install "$target_dir/debug/russet" "$built_program"
  # The program is dated at the start of the build, so that a file that was edited meanwhile counts as newer.
  touch -r "$started" "$built_program"
  # Cargo's dependency file marks a release build, which this program is not.
  rm -f "$built_program.d"
}

# Repeats the build that made the program, if a source file is newer. Cargo then decides what needs to be compiled.
rebuild_if_outdated() {
  local newer_files
  newer_files=$(find Cargo.toml Cargo.lock build.rs .cargo src crates \
    -name node_modules -prune -o -type f -newer "$built_program" -print)
  if [ -z "$newer_files" ]; then
    return
  fi
  echo "The source has changed since $built_program was built." >&2
  if ! command -v cargo >/dev/null; then
    echo "Cargo was not found, so the existing program is used." >&2
  elif [ -e "$built_program.d" ]; then
    cargo build --release --bin russet
  else
    build_russet
  fi
}

# Runs `russet TOOL local ACTION`, or prints the calling script's header as its usage.
exec_local() {
  local tool=$1 action=${2:-}
  case $action in
    start)
      # Only this action rebuilds, so that servers can be stopped at once, even while the source does not compile.
      if uses_checkout && is_built; then
        rebuild_if_outdated
      fi
      exec_russet "$tool" local start -- "${@:3}"
      ;;
    status | stop | destroy) exec_russet "$tool" local "$action" --yes ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "${here:?}/${0##*/}"; exit 2 ;;
  esac
}
