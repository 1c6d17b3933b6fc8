#!/bin/sh
# Runs after the files are installed. $1: "configure" from dpkg; 1 (first) or 2 (upgrade) from rpm.
set -e
systemd-sysusers /usr/lib/sysusers.d/tarbitrator.conf
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload
case "$1:$2" in
configure: | 1:*) # first install: the defaults are safe, so start the service
	systemctl enable --now tarbitratord.service
	;;
*) # upgrade: do not start a disabled service
	if systemctl -q is-enabled tarbitratord.service; then systemctl restart tarbitratord.service; fi
	;;
esac
