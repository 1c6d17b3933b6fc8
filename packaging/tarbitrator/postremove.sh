#!/bin/sh
# Runs after the files are removed. Only dpkg passes "purge". Even that keeps the data, because
# package managers purge without a question, and clusters may still depend on these votes.
set -e
if [ "$1" = purge ]; then
	rm -f /etc/systemd/system/*.wants/tarbitratord.*
	echo "tarbitrator: its votes and secret keys remain. To delete them permanently, empty /var/lib/tarbitrator."
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
