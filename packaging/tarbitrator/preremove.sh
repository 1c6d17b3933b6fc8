#!/bin/sh
# Runs before the files are removed. $1: "remove" or "upgrade" from dpkg; 0 (last) or 1 (upgrade) from rpm.
set -e
[ -d /run/systemd/system ] || exit 0
case "$1" in
remove) systemctl stop tarbitratord.service tarbitratord.socket ;; # stays enabled for a reinstall
0) systemctl disable --now tarbitratord.service tarbitratord.socket ;;
esac
