#!/bin/bash
# Called by release.yml. Without arguments, it runs both parts:
#   images     builds the images of VERSION and pushes them to REGISTRY; GH_TOKEN needs write access there
#   manifests  writes the release files, which pin those images by digest, to build/release; needs no token
set -euo pipefail
cd "$(dirname "$0")/../.."
python=${PYTHON:-.venv/bin/python}
# Generates each image's SBOM. The digest was copied from several public repositories; no test has pulled it.
scanner=docker/buildkit-syft-scanner:stable-1@sha256:ae4f3b554449e7e25548e7d8ccc029d17357348e30c6e3df01b92bc93654d6a9

images() {
  local base image
  mkdir -p build
  base=$("$python" -c 'from kube_flask.base.versions import BASE_PULLED; print(BASE_PULLED)')
  docker login "${REGISTRY%%/*}" --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
  # Docker stores the token in a file, so log out on exit.
  trap 'docker logout "${REGISTRY%%/*}"' EXIT
  for image in todo postgres pgpool; do
    # The label links the image to this repository in GitHub's registry.
    docker buildx build . --target "$image" --platform linux/amd64,linux/arm64 --build-arg "BASE=$base" \
      --label "org.opencontainers.image.source=https://github.com/$GITHUB_REPOSITORY" \
      --provenance mode=max --attest "type=sbom,generator=$scanner" \
      --tag "$REGISTRY/$image:$VERSION" --push --metadata-file "build/$image.json"
  done
  # The digests for the attest job to sign.
  {
    echo "sha256<<END"
    for image in todo postgres pgpool; do echo "$(digest "$image" | cut --delimiter : --fields 2)  $REGISTRY/$image"; done
    echo END
  } >> "$GITHUB_OUTPUT"
}

digest() { jq --exit-status --raw-output '."containerimage.digest"' "build/$1.json"; }

manifests() {
  local image file
  rm -rf build/release && mkdir -p build/release
  # A settings file that pins the images. Users with their own settings pass it as the last --settings file.
  {
    printf 'images:\n  registry: %s\n  tag:\n' "$REGISTRY"
    for image in todo postgres pgpool; do printf '    %s: %s@%s\n' "$image" "$VERSION" "$(digest "$image")"; done
  } > build/release/images.yaml
  "$python" -m synth --settings build/release/images.yaml --out build/dist
  tar --create --gzip --file build/release/dist.tar.gz --directory build dist
  # Concatenate the manifests in name order, which is the order that `kubectl apply -f dist` uses.
  for file in build/dist/*.yaml; do echo ---; cat "$file"; done > build/release/kube-flask.yaml
  # The same images as the wheel's default, so that its users build nothing.
  {
    printf '{"images.registry": "%s"' "$REGISTRY"
    for image in todo postgres pgpool; do printf ', "images.tag.%s": "%s@%s"' "$image" "$VERSION" "$(digest "$image")"; done
    printf '}\n'
  } > build/published_images.json
  KUBE_FLASK_PUBLISHED_IMAGES=$PWD/build/published_images.json "$python" -m pip wheel --quiet --no-deps --wheel-dir build/release .
}

parts=("$@")
[ $# -gt 0 ] || parts=(images manifests)
for part in "${parts[@]}"; do "$part"; done
