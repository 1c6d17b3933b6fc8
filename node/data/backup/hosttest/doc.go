// Package hosttest tests backups, restores and checksums on real hosts. It contains only tests.
package hosttest
