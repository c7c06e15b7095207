# Every week: rebuilds the latest release's images with Debian's updates.
#
# GitHub disables a whole workflow that has a schedule: in a new fork, and in a public repository after 60 days without
# activity. The schedule has this file to itself, so that a tag still publishes a release then.
name: rebuild
on:
  schedule:
    - cron: "23 4 * * 2"
permissions: {}
jobs:
  rebuild:
    uses: ./.github/workflows/release.yml
    # The upper limit for that workflow's jobs, each of which takes only what it needs.
    permissions:
      contents: write
      packages: write
      id-token: write
      attestations: write
