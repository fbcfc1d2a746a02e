# Defines `as_root` for scripts that install packages.
# shellcheck shell=bash

# as_root COMMAND... runs a command as root. Outside CI, it asks before it calls sudo, and fails unless the user agrees.
as_root() {
  if [ "$(id -u)" = 0 ]; then
    "$@"
    return
  fi
  if [ -z "${CI:-}" ]; then
    if [ ! -t 0 ] || [ ! -t 2 ]; then
      echo "This step needs root. Run it yourself, and try again: sudo $*" >&2
      return 1
    fi
    local answer
    read -r -p "Run \`sudo $*\`? [y/N] " answer || return 1
    if [[ $answer != [yY] && $answer != [yY][eE][sS] ]]; then
      echo "The command was not run. \`scripts/test --checked\` installs nothing." >&2
      return 1
    fi
  fi
  sudo "$@"
}
