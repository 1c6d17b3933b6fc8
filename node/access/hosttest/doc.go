// Package hosttest tests rights and sessions on real hosts. It contains only tests.
package hosttest
