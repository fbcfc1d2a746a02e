# Sourced by the scripts that build a release and the manual's site.
# shellcheck shell=bash

# require_tool PROGRAM PACKAGE=VERSION puts PROGRAM on the PATH. If it is missing, micromamba installs it under target.
require_tool() {
  local prefix=$PWD/target/release-tools/${2/=/-}
  PATH=$PATH:$prefix/bin
  ! command -v "$1" >/dev/null || return 0
  if ! command -v micromamba >/dev/null; then
    echo "$1 is missing: install version ${2#*=}, or install micromamba." >&2
    exit 1
  fi
  micromamba create -q -y -p "$prefix" -c conda-forge "$2" >&2
}
