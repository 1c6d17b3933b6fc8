#!/bin/sh
# Runs before the files are removed. $1: "remove" or "upgrade" from dpkg; 0 (last) or 1 (upgrade) from rpm.
set -e
command -v systemctl >/dev/null || exit 0
if [ "$1" = 0 ]; then # after dpkg, the service stays enabled for a reinstall
	systemctl disable tarbitratord.service tarbitratord.socket
fi

[ -d /run/systemd/system ] || exit 0
case "$1" in
remove | 0) systemctl stop tarbitratord.service tarbitratord.socket ;;
esac
