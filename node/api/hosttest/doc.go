// Package hosttest tests the HTTP endpoints on real hosts. It contains only tests.
package hosttest
