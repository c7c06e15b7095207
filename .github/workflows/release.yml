# On a tag such as v0.2.0: publishes the three images for amd64 and arm64 in GitHub's registry, and creates a release whose
# manifests pin them by digest, as does its wheel. Users of either build nothing.
# When rebuild.yml or a person starts it: rebuilds the latest release's images with Debian's updates, and replaces its
# files with the new digests.
#
# This workflow has never run on GitHub. The tests in kube_flask/tests check it with actionlint, and run publish.sh with
# a fake docker. GitHub keeps a new image private until its owner makes it public once.
name: release
on:
  push:
    tags: ["v*"]
  workflow_call:
  workflow_dispatch:
permissions: {}
concurrency:
  group: release
  cancel-in-progress: false
jobs:
  choose:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      tag: ${{ steps.tag.outputs.tag }}
    permissions:
      contents: read # to list the tags of a private repository
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0
      - name: Choose the release
        id: tag
        run: |
          tag=$(git tag --sort=-version:refname | grep --extended-regexp --max-count=1 '^v[0-9.]+$' || true)
          test "$GITHUB_EVENT_NAME" != push || tag=$GITHUB_REF_NAME
          echo "tag=$tag" >> "$GITHUB_OUTPUT"
          # Before the first release, the schedule has nothing to do. Only a run that a person started fails.
          test -n "$tag" || { echo "there is no release yet: push a tag such as v1.0.0"; test "$GITHUB_EVENT_NAME" = schedule; }

  release:
    needs: choose
    if: needs.choose.outputs.tag != ''
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    outputs:
      images: ${{ steps.images.outputs.sha256 }}
    permissions:
      contents: write # to create the release
      packages: write # to push the images
    # Only the two steps that publish get the token, because the other steps run third-party code.
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.15"
      - name: Check out the release, and verify that its tag matches the version
        env:
          TAG: ${{ needs.choose.outputs.tag }}
        run: |
          git checkout --quiet "$TAG"
          make .make/python
          version=$(.venv/bin/python -c 'from kube_flask.synth.settings import RELEASE; print(RELEASE)')
          test "$TAG" = "v$version" || { echo "the tag is $TAG, the version is $version"; exit 1; }
          # A rebuild needs a new tag, because nodes do not pull a tag that they already have.
          test "$GITHUB_EVENT_NAME" = push || version=$version-$(date --utc +%Y%m%d%H%M)
          printf '%s\n' "RELEASE=$TAG" "VERSION=$version" >> "$GITHUB_ENV"
          # Registry names must be lowercase.
          echo "REGISTRY=ghcr.io/${GITHUB_REPOSITORY,,}" >> "$GITHUB_ENV"
      - uses: docker/setup-qemu-action@96fe6ef7f33517b61c61be40b68a1882f3264fb8 # v4.2.0
        with:
          platforms: arm64
          # Pinned because it runs privileged. This digest and the next were copied from several public repositories; no
          # test has pulled them.
          image: tonistiigi/binfmt:qemu-v10.2.3@sha256:400a4873b838d1b89194d982c45e5fb3cda4593fbfd7e08a02e76b03b21166f0
      - uses: docker/setup-buildx-action@37fe631027851001ddb9b187196cc803df7f5f0e # v4.3.0
        with:
          driver-opts: image=moby/buildkit:v0.33.1@sha256:cec9f139f45e93c5c69c60f8b07cfad9f43f4ef6b6a6cd917527fea5ff2e3dea
      - name: Build and publish the images
        id: images
        env:
          GH_TOKEN: ${{ github.token }}
        run: bash .github/workflows/publish.sh images
      - name: Write the manifests and the package
        run: bash .github/workflows/publish.sh manifests
      - name: Create the release, or replace its files
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$RELEASE" --verify-tag --generate-notes build/release/* \
            || gh release upload "$RELEASE" --clobber build/release/*

  # Lets `gh attestation verify oci://IMAGE@DIGEST --repo OWNER/NAME` confirm the repository and commit of an image.
  attest:
    needs: release
    # GitHub attests for a private repository only with Enterprise Cloud. There, set the repository variable ATTEST to true.
    if: ${{ !github.event.repository.private || vars.ATTEST == 'true' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      id-token: write # to sign the attestation
      attestations: write # to store the attestation
    steps:
      - name: Write the digests to sign
        env:
          IMAGES: ${{ needs.release.outputs.images }}
        run: echo "$IMAGES" > images.sha256
      - uses: actions/attest@508db95dd578ae2727ebd6217d5ba78e4fbda05d # v4.2.1
        with:
          subject-checksums: images.sha256
