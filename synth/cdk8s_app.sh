#!/bin/bash
# The app that `cdk8s synth` runs (see cdk8s.yaml): set up .venv, then write the manifests to dist/.
# The settings come from ./my.yaml if it exists. With --defaults, as in `make synth`, that file is ignored.
set -euo pipefail
# cdk8s-cli discards the app's standard output.
exec >&2
scratch=build/cdk8s # `output` in cdk8s.yaml
out=${CDK8S_OUTDIR:-$scratch}

bash synth/setup_venv.sh

synth=(.venv/bin/python -m synth)
if [ "${1:-}" = --defaults ]; then
  echo "synth: using the default settings"
elif [ -e my.yaml ] || [ -L my.yaml ]; then
  echo "synth: using the settings in my.yaml"
  synth+=(--settings my.yaml)
else
  echo "synth: no my.yaml found, using the default settings"
fi

if [ "$out" = $scratch ]; then
  "${synth[@]}" --out dist
  # cdk8s-cli fails unless its output folder exists, and it lists and validates the manifests there.
  mkdir -p $scratch
  cp dist/*.k8s.yaml $scratch
else
  # `cdk8s synth --output DIR` or `--stdout`: dist/ is left alone.
  "${synth[@]}" --out "$out"
fi
