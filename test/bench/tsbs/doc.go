// Package tsbs runs the queries of the Time Series Benchmark Suite (TSBS) on a real pair, and checks
// the results against the generated data. With -suites it also measures the pair beside
// VictoriaMetrics, Prometheus and DuckDB; README.md describes the suites.
//
// It is a test package so that it can start its processes with test/support/programs, which needs no root.
package tsbs
