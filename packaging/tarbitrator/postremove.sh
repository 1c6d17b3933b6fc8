#!/bin/sh
# Runs after the files are removed. Only dpkg --purge deletes the program's data;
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
