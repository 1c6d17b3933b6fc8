#!/bin/sh
# Ships a day of quotes to another cluster: 5,000 securities, 242 minutes each.
#
#   source.sh SINK:6041 CA FILE [OPTION...]
#
# CA is a copy of the sink's ca.crt. FILE has the password of root at the sink, without ' or \.
# The options are those of tnode sql for the source.
# To be rid of it all: DROP PIPE example here, and DROP DATABASE example on both sides.
set -eu
sink=$1 ca=$(cat "$2") password=$(cat "$3")
shift 3

tnode sql "$@" <<END
CREATE DATABASE example PRECISION 'ms';
CREATE PIPE example WITH SOURCE ('source.databases'='example')
  WITH SINK ('sink.node-urls'='https://$sink', 'sink.ssl.ca'='$ca', 'sink.password'='$password');
CREATE STABLE example.quotes (ts TIMESTAMP, price DOUBLE, volume INT) TAGS (security INT);
END

awk -v now="$(date +%s)" 'BEGIN {
	for (s = 0; s < 5000; s++) {
		if (s % 50 == 0) printf "INSERT INTO"
		printf " example.s%d USING example.quotes TAGS (%d) VALUES", s, s
		for (m = 242; m > 0; m--) printf "(%d000,%d.5,%d)", now - 60 * m, 100 * rand(), 1000 * rand()
		if (s % 50 == 49) print ";"
	}
}' | tnode sql "$@" >/dev/null

tnode sql "$@" -s "SELECT COUNT(*) FROM example.quotes; SHOW PIPES; SHOW REPLICATION METRICS"
