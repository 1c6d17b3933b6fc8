// Package dialect tests the SQL dialect through the REST API of real hosts.
//
// TestCases runs the hand-written cases in testdata. TestDifferential compares the results of
// random queries, and of variants that must not change them, with those of a naive evaluator. Both
// follow TDengine's documented behaviour except for docs/reference/tdengine.md, and must not
// use the parser or the query engine to compute an expected result.
package dialect
