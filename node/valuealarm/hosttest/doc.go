// Package hosttest tests alarms on values on real hosts. It contains only tests.
package hosttest
