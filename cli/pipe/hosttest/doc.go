// Package hosttest tests tnode pipe on real hosts. It contains only tests.
package hosttest
