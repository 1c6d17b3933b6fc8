# The arbitrator only. It has no runtime dependencies.
name: tarbitrator
arch: ${ARCH}
version: ${VERSION}
version_schema: none
release: "1"
section: database
priority: optional
maintainer: The tarbitrator authors <tarbitrator@users.noreply.github.com>
homepage: https://github.com/tarbitrator/tarbitrator
description: |
  Arbitrator for clusters with two data hosts
  It provides the third vote that two servers need to stay available when one
  fails, hangs or is unreachable. It stores no data, so a small machine can
  serve many clusters.
contents:
  - {src: "${STAGE}/root/usr", expand: true, dst: /usr, type: tree}
  - {src: "${STAGE}/root/etc/default/tarbitrator", expand: true, dst: /etc/default/tarbitrator, type: config|noreplace, file_info: {mode: 0644}}
  - {dst: /etc/tarbitrator, type: dir, file_info: {mode: 0755}}
  - {src: "${STAGE}/root/tarbitrator.8.gz", expand: true, dst: /usr/share/man/man8/tarbitrator.8.gz, type: doc, packager: rpm, file_info: {mode: 0644}}
  - {src: LICENSE, dst: /usr/share/licenses/tarbitrator/LICENSE, type: license, packager: rpm, file_info: {mode: 0644}}
scripts:
  preinstall: packaging/tarbitrator/preinstall.sh
  postinstall: packaging/tarbitrator/postinstall.sh
  preremove: packaging/tarbitrator/preremove.sh
  postremove: packaging/tarbitrator/postremove.sh
deb:
  compression: xz
rpm:
  compression: xz
  group: Applications/Databases
  buildhost: reproducible
