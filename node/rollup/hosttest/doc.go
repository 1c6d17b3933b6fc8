// Package hosttest tests streams and summaries on real hosts. It contains only tests.
package hosttest
