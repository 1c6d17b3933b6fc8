#!/bin/sh
# Runs after the files are installed. $1: "configure" from dpkg; 1 (first) or 2 (upgrade) from rpm.
set -e
systemd-sysusers /usr/lib/sysusers.d/tarbitrator.conf
command -v systemctl >/dev/null || exit 0
case "$1:$2" in
configure: | 1:*) # first install: the defaults are safe, so enable the service, also in an image that is not booted
	systemctl enable tarbitratord.service
	;;
esac

[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload
if systemctl -q is-enabled tarbitratord.service; then systemctl restart tarbitratord.service; fi
