// Package seeds tries what three guides of other products promise of two clusters, row by row, with the
// real programs and only through what operators and clients see (docs/decisions/0022-seeds.md). A test or
// subtest begins with the names of its rows. It measures no speed, and needs no root.
package seeds
