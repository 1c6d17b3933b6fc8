// Package hosttest tests the change log on real hosts. It contains only tests.
package hosttest
