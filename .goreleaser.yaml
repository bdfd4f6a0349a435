# 'make release' builds the release in dist/. The release workflow also publishes it. The hooks write to bin/,
# because GoReleaser needs dist/ to be empty after them.
version: 2
project_name: offset-sidecar

snapshot:
  version_template: 0.10.0

before:
  hooks:
    - make licenses
    - helm package examples/kubernetes/chart --destination bin --version {{ .Version }} --app-version {{ .Version }}

builds:
  - main: ./cmd/offset-sidecar
    targets: [linux_amd64, linux_arm64, darwin_amd64, darwin_arm64]
    env: [CGO_ENABLED=0]
    flags: [-trimpath, '-tags=grpcnotrace,urfave_cli_no_docs']
    ldflags: ["-s -w -X main.version={{ .Version }}"]
    mod_timestamp: "{{ .CommitTimestamp }}"

archives:
  - files:
      - LICENSE
      - README.md
      - CHANGELOG.md
      - ARCHITECTURE.md
      - CONTRIBUTING.md
      - SECURITY.md
      - docs
      - examples
      - {src: bin/licenses, dst: licenses}

checksum:
  name_template: checksums.txt
  extra_files: &chart
    - glob: bin/offset-sidecar-{{ .Version }}.tgz

changelog:
  disable: true # CHANGELOG.md is written by hand

release:
  prerelease: auto
  header: See CHANGELOG.md in the archive for the changes and the upgrade notes.
  extra_files: *chart
