# The data host and its client tools.
name: tnode
arch: ${ARCH}
version: ${VERSION}
version_schema: none
release: "1"
section: database
priority: optional
maintainer: The tarbitrator authors <tarbitrator@users.noreply.github.com>
homepage: https://github.com/tarbitrator/tarbitrator
description: |
  Data host of a time-series cluster for two servers
  Two data hosts store all rows, and a small third machine runs tarbitrator.
  If any one of the three fails, service resumes within a second.
recommends: [tzdata] # the rules in the program are as old as the release
contents:
  - {src: "${STAGE}/root/usr", expand: true, dst: /usr, type: tree}
  - {src: "${STAGE}/root/etc/tnode/tnode.cfg", expand: true, dst: /etc/tnode/tnode.cfg, type: config|noreplace, packager: rpm, file_info: {mode: 0644}}
  # tnode init edits the file, so as a conffile it would make dpkg ask at every upgrade. postinstall.sh copies this one.
  - {src: "${STAGE}/root/etc/tnode/tnode.cfg", expand: true, dst: /usr/share/tnode/tnode.cfg, packager: deb, file_info: {mode: 0644}}
  - {dst: /etc/tnode, type: dir, packager: deb, file_info: {mode: 0755}}
  - {src: "${STAGE}/root/tnode.8.gz", expand: true, dst: /usr/share/man/man8/tnode.8.gz, type: doc, packager: rpm, file_info: {mode: 0644}}
  - {src: LICENSE, dst: /usr/share/licenses/tnode/LICENSE, type: license, packager: rpm, file_info: {mode: 0644}}
scripts:
  postinstall: packaging/tnode/postinstall.sh
  preremove: packaging/tnode/preremove.sh
  postremove: packaging/tnode/postremove.sh
deb:
  compression: xz
rpm:
  compression: xz
  group: Applications/Databases
  buildhost: reproducible
