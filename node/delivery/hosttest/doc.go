// Package hosttest tests routing, reminders, acknowledgements and reports on real hosts. It contains only tests.
package hosttest
