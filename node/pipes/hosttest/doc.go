// Package hosttest tests pipes between clusters on real hosts. It contains only tests.
package hosttest
