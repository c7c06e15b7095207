#!/bin/bash
# Install the packages of requirements.lock into .venv, unless they are current. Run it from the repository's root.
# `make` and `cdk8s synth` both use this script and its stamp file, so neither rebuilds what the other installed.
set -euo pipefail
stamp=.make/python

fail() { echo "$1" >&2; exit 1; }
has_python() { python3 -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null; }

install_packages() {
  has_python || fail "python3 must be version 3.15 or newer and have the venv module; see https://www.python.org/downloads/"
  echo "installing Python packages into .venv, about 90 s the first time"
  rm -f $stamp
  python3 -m venv --clear .venv
  .venv/bin/python -u -m pip --disable-pip-version-check install --require-hashes -r requirements.lock \
    | while read -r word _; do
      case $word in Collecting) printf . ;; Installing) printf ' unpacking' ;; Successfully) echo ' done' ;; esac
    done || fail "pip could not install the packages of requirements.lock; see its error above"
}

if [ -x .venv/bin/python ] && [ -e $stamp ] && ! [ requirements.lock -nt $stamp ]; then
  exit 0
elif [ -L .venv ]; then
  # A linked environment may be shared with other checkouts, so it is never cleared or rebuilt.
  [ -x .venv/bin/python ] || fail ".venv is a symbolic link, but not to a Python environment; fix or remove the link"
  echo ".venv is a symbolic link: using it without installing packages"
else
  install_packages
fi
mkdir -p .make
touch $stamp
