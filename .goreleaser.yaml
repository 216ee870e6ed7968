# The archives and packages of a release. `make packages` builds them into dist/ without publishing.
# The same commit and the same versions of Go and GoReleaser give the same bytes.
version: 2
project_name: oncemq

before:
  hooks:
    - packaging/generate

snapshot:
  # dpkg and rpm sort this after the last tag and before the next one, and by the commit's time.
  version_template: "{{ incpatch .Version }}-dev.{{ .CommitTimestamp }}"

builds:
  - main: ./cmd/oncemq
    env: [CGO_ENABLED=0]
    goos: [linux, darwin]
    goarch: [amd64, arm64]
    flags: [-trimpath, -buildvcs=false]
    ldflags:
      - -s -w
      - -X github.com/oncemq/oncemq/internal/cli/command.version=v{{ .Version }}
      - -X github.com/oncemq/oncemq/internal/cli/command.commit={{ .FullCommit }}{{ if .IsGitDirty }}+{{ end }}
    mod_timestamp: "{{ .CommitTimestamp }}"

archives:
  - formats: [tar.gz]
    wrap_in_directory: true
    builds_info: { owner: root, group: root, mode: 0755, mtime: "{{ .CommitDate }}" }
    files:
      - src: LICENSE
        info: &file { owner: root, group: root, mode: 0644, mtime: "{{ .CommitDate }}" }
      - { src: packaging/generated/THIRD_PARTY_LICENSES, strip_parent: true, info: *file }
      - { src: packaging/generated/completions/*, dst: completions, info: *file }
      - { src: packaging/oncemq.toml, strip_parent: true, info: *file }
      - { src: packaging/oncemq.service, dst: systemd/oncemq.service, info: *file }
      - { src: packaging/oncemq-mirror.service, dst: systemd/oncemq-mirror.service, info: *file }
      - { src: packaging/oncemq-outbox.service, dst: systemd/oncemq-outbox.service, info: *file }
      - { src: packaging/oncemq.sysusers, dst: systemd/oncemq.sysusers, info: *file }

nfpms:
  - formats: [deb, rpm]
    # Not the conventional names, whose ~ before a pre-release GitHub replaces.
    file_name_template: "{{ .ProjectName }}_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
    description: |-
      Kafka-compatible message broker
      OnceMQ deduplicates producer retries across crashes and leader failover,
      fsyncs before it acknowledges, and replicates with Raft.
    homepage: https://github.com/oncemq/oncemq
    maintainer: OnceMQ project <https://github.com/oncemq/oncemq>
    license: Apache-2.0
    section: net
    priority: optional
    mtime: "{{ .CommitDate }}"
    recommends: [ca-certificates] # to fetch the key set of OAUTHBEARER
    rpm:
      buildhost: localhost # the default is the machine's name
    # The data directory is not listed, so that no package manager ever removes it.
    contents:
      - src: packaging/oncemq.toml
        dst: /etc/oncemq.toml
        type: config|noreplace
        file_info: &content { mode: 0644, mtime: "{{ .CommitDate }}" }
      - src: packaging/generated/oncemq.service
        dst: /usr/lib/systemd/system/oncemq.service
        file_info: *content
      - src: packaging/generated/oncemq-mirror.service
        dst: /usr/lib/systemd/system/oncemq-mirror.service
        file_info: *content
      - src: packaging/generated/oncemq-outbox.service
        dst: /usr/lib/systemd/system/oncemq-outbox.service
        file_info: *content
      - src: packaging/oncemq.sysusers
        dst: /usr/lib/sysusers.d/oncemq.conf
        file_info: *content
      - src: packaging/generated/completions/oncemq.bash
        dst: /usr/share/bash-completion/completions/oncemq
        file_info: *content
      - src: packaging/generated/completions/oncemq.fish
        dst: /usr/share/fish/vendor_completions.d/oncemq.fish
        file_info: *content
      - src: packaging/generated/completions/oncemq.zsh
        dst: /usr/share/zsh/vendor-completions/_oncemq
        packager: deb
        file_info: *content
      - src: packaging/generated/completions/oncemq.zsh
        dst: /usr/share/zsh/site-functions/_oncemq
        packager: rpm
        file_info: *content
      - src: LICENSE
        dst: /usr/share/doc/oncemq/copyright
        packager: deb
        file_info: *content
      - src: packaging/generated/THIRD_PARTY_LICENSES
        dst: /usr/share/doc/oncemq/THIRD_PARTY_LICENSES
        packager: deb
        file_info: *content
      - dst: /usr/share/licenses/oncemq
        type: dir
        packager: rpm
        file_info: { mode: 0755, mtime: "{{ .CommitDate }}" }
      - src: LICENSE
        dst: /usr/share/licenses/oncemq/LICENSE
        type: license
        packager: rpm
        file_info: *content
      - src: packaging/generated/THIRD_PARTY_LICENSES
        dst: /usr/share/licenses/oncemq/THIRD_PARTY_LICENSES
        type: license
        packager: rpm
        file_info: *content
    scripts:
      postinstall: packaging/scripts/postinstall
      preremove: packaging/scripts/preremove
      postremove: packaging/scripts/postremove

checksum:
  name_template: SHA256SUMS

# CHANGELOG.md is written for users; a list of commits is not.
changelog:
  disable: true

release:
  prerelease: auto
  header: |
    [Changes](https://github.com/oncemq/oncemq/blob/{{ .Tag }}/CHANGELOG.md) ·
    [Installation](https://github.com/oncemq/oncemq/blob/{{ .Tag }}/docs/deploy.md)
