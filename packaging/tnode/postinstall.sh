#!/bin/sh
# Runs after the files are installed. $1: "configure" from dpkg; 1 (first) or 2 (upgrade) from rpm.
set -e
systemd-sysusers /usr/lib/sysusers.d/tnode.conf
if [ "$1:$2" = configure: ] && [ ! -e /etc/tnode/tnode.cfg ]; then
	umask 022
	cat /usr/share/tnode/tnode.cfg >/etc/tnode/tnode.cfg
fi
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload
case "$1:$2" in
configure: | 1:*) # first install: do not start the service until its cluster is configured
	echo "tnode: next, run tnode init on the first host. On another host, run the tnode join command that tnode init or tnode invite prints."
	;;
*) # upgrade: tnode transfers leadership to the other host before it stops
	systemctl try-restart tnoded.service
	;;
esac
