#!/bin/sh
# Runs after the files are removed. Only dpkg --purge deletes the program's data;
# rpm has no such step.
set -e
if [ "$1" = purge ]; then
	for dir in /var/lib/tnode /var/log/tnode; do
		if mountpoint -q $dir; then find $dir -mindepth 1 -delete; else rm -rf $dir; fi
	done
	rm -f /etc/systemd/system/*.wants/tnoded.* /etc/tnode/tnode.cfg /etc/tnode/enrol.key
	# Only the ca.key that tnode writes also holds a certificate. The site's own keys stay.
	if grep -qs 'BEGIN CERTIFICATE' /etc/tnode/ca.key; then rm -f /etc/tnode/ca.key /etc/tnode/ca.crt; fi
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
