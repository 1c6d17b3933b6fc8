#!/bin/sh
# Runs before the files are installed. $1: "install" or "upgrade" from dpkg; 1 (first) or 2 (upgrade) from rpm.
set -e
case "$1" in
install | 1) ;;
*) exit 0 ;; # a refused upgrade would only keep an older version of this package
esac

# refuse FILE ends the installation. The installer of TDengine 2.x uses the same names for its program and its
# service, but no package owns them, so the package manager sees no conflict.
refuse() {
	echo "tarbitrator: nothing was installed: $1 seems to belong to TDengine's arbitrator, which has the same program name, service and port." >&2
	echo "Use another machine. If no TDengine cluster needs that arbitrator, stop its service, remove it and that file, and install again." >&2
	exit 1
}

case $(readlink /usr/bin/tarbitrator) in
/usr/local/tarbitrator/* | /usr/local/taos/*) refuse /usr/bin/tarbitrator ;;
esac

# This unit would take precedence over ours, and run the program as root. An edited copy of ours has a user.
unit=/etc/systemd/system/tarbitratord.service
if [ -s $unit ] && ! grep -q '^User=' $unit; then refuse $unit; fi
