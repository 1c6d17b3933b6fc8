// Package clock supplies the time of a data host in two layers, so that one wrong wall clock cannot
// expire rows or push HLC timestamps into the future.
//
// A [Clock] is the median of the wall clocks of the cluster's machines. A [Guard] wraps it, and
// withholds a jump ahead until a second clock confirms it. Package internal/hlc has the rules of
// both as pure functions; this package polls the other clocks and saves the last trusted time.
//
// Both types publish their state through atomic pointers and are safe for concurrent use.
// Elections, commits and the order within a log depend on neither. See
// docs/internals/decisions/0024-clock-jumps.md.
package clock
