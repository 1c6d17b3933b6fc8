#!/bin/sh
# After the files are gone. Only dpkg --purge removes what the program has written;
# rpm has no such step.
set -e
if [ "$1" = purge ]; then
	dir=/var/lib/tarbitrator
	if mountpoint -q $dir; then find $dir -mindepth 1 -delete; else rm -rf $dir; fi
	rm -f /etc/systemd/system/*.wants/tarbitratord.*
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
