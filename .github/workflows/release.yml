# This workflow has never run on GitHub. tests/lab/test_workflow.py checks it with
# actionlint, and tests/lab/single_file.py runs the commands of the job "build".
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag matches the version
        run: test "$(./inv --version)" = "etcdops ${GITHUB_REF_NAME#v}"
      - name: Build the executable, the wheel and the source archive
        run: |
          ./inv dev.bundle
          .venv/bin/python -m hatchling build
      - name: Run the executable
        run: dist/etcdops-linux-x86_64 --version
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist/
          if-no-files-found: error

  # A separate job, so that the dependencies of the build never see a token that can write.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: dist
          path: dist
      - name: Create the release with the files
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: >-
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag
          --title "etcdops ${GITHUB_REF_NAME#v}" --notes "See CHANGELOG.md."
