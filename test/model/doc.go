// Package model is a black-box test. It runs random statements, backups, kills
// and wrong clocks against real processes, and after each step compares the result
// of queries with an in-memory model of what the documentation promises.
//
// A failing run prints the command that replays it.
//
//	go test ./test/model                                       a short run for each cluster layout
//	make hunt ONLY="model model-pipes model-sites" TIME=20m    longer runs with fresh seeds
//
// The layouts are one host, a pair with and without a trash, three hosts, and two
// clusters that are joined by a one-way pipe or by pipes in both directions. In the
// layout "sites", the source of a one-way pipe has three hosts in two sites. In
// "site-sink" the sink has them, and in "site-both" one end of two-way pipes.
//
// In the layout "pair", a host returns so late that it needs a snapshot.
//
// A collector writes changing series and fields during all steps. ledger_test.go
// has its oracle. A seed fixes the steps and the batches, but not how they interleave.
//
// TestRollups and TestHeldValues have their own models and steps, for streams.
// TestAlarmHistory has one for alarms on values.
//
// A new statement or feature joins the test as an entry in a table of steps.
// Not covered: conflicting writes on two clusters (see test/sim/pipes), and
// UNDROP of a database whose name is in use again.
package model
