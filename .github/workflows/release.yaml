name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yaml

  portable:
    uses: ./.github/workflows/portable.yaml

  archives:
    needs: [ci, portable]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27" # the newest patch release; go.mod names the oldest
          check-latest: true
      - uses: azure/setup-helm@v5
      - uses: goreleaser/goreleaser-action@v7
        with:
          version: "~> v2"
          args: release --clean
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}

  # The repository variable IMAGE names the image, as REGISTRY/OWNER/offset-sidecar. GitHub's own registry needs no
  # secrets. For another one, set REGISTRY_USER and REGISTRY_PASSWORD.
  image:
    needs: [ci, portable]
    if: vars.IMAGE != ''
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: write
    env:
      IMAGE: ${{ vars.IMAGE }}
    steps:
      - uses: actions/checkout@v7
      - uses: docker/setup-buildx-action@v4
      - run: docker login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER || github.actor }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD || secrets.GITHUB_TOKEN }}
      - run: >-
          docker buildx build --push --platform linux/amd64,linux/arm64
          --build-arg "VERSION=${GITHUB_REF_NAME#v}" --build-arg "COMMIT=${GITHUB_SHA:0:12}"
          --tag "$IMAGE:${GITHUB_REF_NAME#v}" .
