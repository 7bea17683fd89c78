# Pushes the images among the files of a release, once a person has published its draft.
name: Image
on:
  release: { types: [published] }
permissions: { contents: read, packages: write }
jobs:
  push:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    # buildah needs the privileges.
    container: { image: "debian:bookworm", options: --privileged --init }
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
      REGISTRY: ghcr.io
      REGISTRY_AUTH_FILE: /tmp/registry.json
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends buildah ca-certificates gh git
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - run: gh release download "$GITHUB_REF_NAME" -D files -p 'edge-broker-image_*' -p SHA256SUMS
      - run: echo "$GH_TOKEN" | buildah login --username "$GITHUB_ACTOR" --password-stdin "$REGISTRY"
      # A pre-release, or a fix for an older version, leaves the tag `latest` where it is.
      - run: |
          if [ "$(gh release view --json tagName --jq .tagName)" = "$GITHUB_REF_NAME" ]; then
            set -- --latest
          fi
          edge-broker/package/push files "$REGISTRY/$GH_REPO" "$@"
