// Package features times each feature through the interfaces that users call, at a usual size and at
// ten times that. It does not need root. See docs/benchmarks/features.md.
//
// A shape (shapes_test.go) is a data set that grows in one dimension. A job (jobs_test.go) is one row of the result.
package features
