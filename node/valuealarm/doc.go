// Package valuealarm runs the alarms of CREATE ALARM, which watch the values in a table.
//
// The mnode's leader runs one watcher for each table that has alarms. Every few seconds a watcher runs a pass:
//
//		 only the present │ replayed for the series that have    │ the window: replayed    │ ignored until
//		 state counts     │ received late rows                   │ for all series          │ its time has come
//		──────────────────┴──────────────────────────────────────┴─────────────────────────┴───▶ time of a row
//		             now - maxAge                           now - window                  now
//
//	 1. It reads the window once for all alarms of the table, with ordinary queries (scan.go).
//	 2. It feeds the rows and the history of each series to a pure state machine (replay.go, machine.go).
//	 3. It asks the vnodes which series have received older rows. Each of those has a debt: the pass replays it again,
//	    from its oldest late row (late.go). If the notes of a vnode are incomplete, all its series owe a whole day.
//	 4. It compares the resulting events with the history (track.go), and writes the difference (history.go), preceded
//	    by the alerts for it (outbox.go). Package notify sends those.
//
// A FOR that no row has confirmed waits for the usual lateness of its series (sender.go).
//
// # Invariants
//
//   - A1. Once the debts are paid, the history equals a replay of all rows in time order, if none was later than maxAge.
//     A late row can disprove an event, which is then marked as withdrawn. A debt whose replay keeps failing is given up (postpone.go).
//   - A2. Only arriving rows change past events. A replay follows the history where the condition is unknown, and
//     before the series' last DELETE, DROP or SET TAG, or the alarm's restore or upgrade, except around rows that are known
//     to have arrived. Nothing changes the events before an alarm was created or replaced, or its database was created again.
//   - A3. A watcher's memory is only a cache. After a failover or an error, the history says which series are raised,
//     the rows say since when a condition has held, and the table uptime says from when on rows may have left a debt.
//   - A4. An alert is durable before its event is, and stays until its target has accepted it. It may be repeated.
//   - A5. An alarm that cannot be evaluated raises VALUE_ALARM_FAILING. No other state of it concerns the cluster.
//
// docs/internals/decisions/0070-value-alarms.md has the reasons.
package valuealarm
