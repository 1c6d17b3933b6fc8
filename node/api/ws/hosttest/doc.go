// Package hosttest tests the WebSocket protocol on real hosts. It contains only tests.
package hosttest
