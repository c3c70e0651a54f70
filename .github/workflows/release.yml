# For a tag such as v0.2.0, builds the Debian package, the tarball and their checksums, and drafts a release with them.
name: release
on:
  push:
    tags: ["v*"]
permissions: {contents: read}
jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # The packages need at least the libraries of the release that they were built on.
    container: debian:12
    steps:
      # Without git, the checkout would have no commit.
      - run: apt-get -qq update && apt-get -qq install --no-install-recommends ca-certificates git
      - uses: actions/checkout@v4
      - run: ./setup package
      - name: Check the version against the tag, and write the checksums
        working-directory: target/packages
        run: sha256sum "regent_${GITHUB_REF_NAME#v}"_*.deb "regent-${GITHUB_REF_NAME#v}"-linux-*.tar.gz >SHA256SUMS
      - uses: actions/upload-artifact@v4
        with: {name: packages, path: target/packages}
  draft:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions: {contents: write}
    steps:
      - uses: actions/download-artifact@v4
        with: {name: packages}
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --notes "See CHANGELOG.md." ./*
        env:
          GH_TOKEN: ${{ github.token }}
