// Package hosttest tests InfluxQL queries on real hosts. It contains only tests.
package hosttest
