# Publishes the image and the chart in the repository's registry, and drafts a release with the Python packages.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
      - run: python3 scripts/release.py check "$GITHUB_REF_NAME"

  test-and-build:
    needs: check
    uses: ./.github/workflows/ci.yml

  image:
    needs: test-and-build
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    permissions: {contents: read, packages: write}
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    steps:
      - uses: actions/checkout@v5
      - uses: docker/login-action@v3
        with: {registry: ghcr.io, username: "${{ github.actor }}", password: "${{ github.token }}"}
      - run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}-$(dpkg --print-architecture)
          docker build --tag "$image" .
          docker run --rm -i --entrypoint python "$image" - < scripts/check_installation.py
          docker push "$image"

  publish:
    needs: image
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions: {contents: write, packages: write}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v4
        with: {path: dist, merge-multiple: true}
      - uses: actions/setup-python@v6
      - uses: azure/setup-helm@v4
      - uses: docker/login-action@v3
        with: {registry: ghcr.io, username: "${{ github.actor }}", password: "${{ github.token }}"}
      - run: |
          repository=ghcr.io/${GITHUB_REPOSITORY,,} version=${GITHUB_REF_NAME#v}
          docker buildx imagetools create --tag "$repository:$version" "$repository:$version"-{amd64,arm64}
          sed -i "s|^  repository: fastkv$|  repository: $repository|" deploy/helm/fastkv/values.yaml
          helm package deploy/helm/fastkv --destination dist
          helm push "dist/fastkv-$version.tgz" "oci://$repository/charts"
          python3 scripts/release.py check "$GITHUB_REF_NAME" > notes.md
          gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --notes-file notes.md
        env:
          GH_TOKEN: ${{ github.token }}
