// Package churn sends short-lived series through a pair with a pipe, and measures the memory, disk
// space and tables of all hosts. It does not need root. See docs/benchmarks/churn.md.
package churn
