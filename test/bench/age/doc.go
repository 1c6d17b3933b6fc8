// Package age measures what routine work costs on sites that differ only in the length of their
// history. It does not need root. See docs/benchmarks/age.md.
package age
