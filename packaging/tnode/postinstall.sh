#!/bin/sh
# Runs after the files are installed. $1: "configure" from dpkg; 1 (first) or 2 (upgrade) from rpm.
set -e
systemd-sysusers /usr/lib/sysusers.d/tnode.conf
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload
case "$1:$2" in
configure: | 1:*) # first install: do not start the service until its cluster is configured
	echo "tnode: next, run tnode init to write /etc/tnode/tnode.cfg (see tnode init --help), then run: systemctl enable --now tnoded"
	;;
*) # upgrade: tnode transfers leadership to the other host before it stops
	systemctl try-restart tnoded.service
	;;
esac
