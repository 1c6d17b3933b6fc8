// Package valuealarm runs the alarms of CREATE ALARM, which watch the values in a table.
//
// The mnode's leader runs one watcher for each table that has alarms. Every few seconds a watcher runs a pass:
//
//		        settled                         replayed by each pass
//		─────────────────────────┬────────────────────────────────────────────────┬──────────▶ time of a row
//		only the last value of   │ every row, including those that have arrived   │ ignored until
//		each field counts        │ late                                           │ its time has come
//		                   now - lateness                                        now
//
//	 1. It reads the table once for all of its alarms, with ordinary queries (scan.go).
//	 2. It feeds the rows of each series to a pure state machine, from the settled state (machine.go).
//	 3. It compares the resulting events with the history, and writes the difference (history.go), preceded by the
//	    alerts for it (outbox.go). Package notify sends those.
//
// # Invariants
//
//   - A1. If no row is later than lateness, the history equals a replay of all rows in time order. A late row can
//     disprove an event, which is then marked as withdrawn.
//   - A2. A watcher's memory is only a cache. After a failover or an error, the history says which series are
//     raised, and the rows say since when a condition has held.
//   - A3. An alert is durable before its event is, and stays until its target has accepted it. It may be repeated.
//   - A4. An alarm that cannot be evaluated raises VALUE_ALARM_FAILING. No other state of it concerns the cluster.
//
// docs/internals/decisions/0070-value-alarms.md has the reasons.
package valuealarm
