// Package hosttest tests the writes of collectors on real hosts. It contains only tests.
package hosttest
