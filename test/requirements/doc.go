// Package requirements checks the requirements for two-cluster replication that were taken from the guides
// of three other products (docs/internals/decisions/0022-replication-comparison.md). It runs the real programs and uses only
// the interfaces of operators and clients. The name of a test or subtest begins with the IDs of the
// requirement rows that it covers. The tests do not measure speed and do not need root.
package requirements
