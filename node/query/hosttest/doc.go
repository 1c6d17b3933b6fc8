// Package hosttest tests SQL statements on real hosts. It contains only tests.
package hosttest
