# Sourced by the scripts that run Clippy, which links nothing and so needs no C library.
# shellcheck shell=bash

# options_that_skip_c_builds TARGET
#
# Prints the options of Cargo, one per line, that override the build scripts of the C libraries for TARGET.
options_that_skip_c_builds() {
  local aws_lc links
  aws_lc=aws_lc_$(version_in_links aws-lc-sys)
  for links in jemalloc zstd; do
    echo "--config=target.$1.$links.rustc-link-lib=[]"
  done
  # The build script of aws-lc-sys would select these bindings, and name a directory that aws-lc-rs requires.
  echo "--config=target.$1.$aws_lc.rustc-cfg=['universal', 'aws_lc_has_native_private_seed']"
  echo "--config=target.$1.$aws_lc.include='unused'"
}

# Prints the version of a crate as its `links` name contains it.
version_in_links() {
  cargo pkgid "$1" | sed 's/.*@//; s/\./_/g'
}
