// Package hosttest tests UNDROP, UNDELETE and PURGE on real hosts. It contains only tests.
package hosttest
