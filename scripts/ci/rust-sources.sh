# Sourced by the scripts that compile the standard library for another target, with `cargo -Zbuild-std`.
# shellcheck shell=bash

# use_rust_sources DIRECTORY
#
# Selects a toolchain that has the sources of the standard library. If the current one lacks them, micromamba installs
# another in DIRECTORY, which must be an absolute path.
use_rust_sources() {
  # A stable toolchain accepts -Z options only with this variable.
  export RUSTC_BOOTSTRAP=1
  if [ -d "$(rustc --print sysroot)/lib/rustlib/src" ]; then
    return
  fi
  if ! command -v micromamba >/dev/null; then
    echo 'Install the sources of the standard library with: rustup component add rust-src' >&2
    exit 1
  fi
  local version prefix
  version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
  prefix=$1/rust-$version
  [ -x "$prefix/bin/cargo" ] || micromamba create -q -y -p "$prefix" -c conda-forge "rust=$version" "rust-src=$version"
  # Cargo prefers subcommands in its home, unless that directory is in PATH.
  PATH=$prefix/bin:$PATH:${CARGO_HOME:-$HOME/.cargo}/bin
}
