#!/bin/sh
# Runs after the files are removed. Only dpkg passes "purge". Even that keeps the data, because
# package managers purge without a question, and this host may have the only copy.
set -e
if [ "$1" = purge ]; then
	rm -f /etc/systemd/system/*.wants/tnoded.*
	echo "tnode: the rows, logs, configuration and keys remain. They hold secrets: the cluster's keys and the hashes of all passwords."
	echo "tnode: to delete them permanently, empty /var/lib/tnode (or your dataDir), /var/log/tnode and /etc/tnode."
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
