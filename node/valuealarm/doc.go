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
//	    by the alerts for it (events.go). Package delivery composes those.
//	 5. It finds the series in which an alarm may miss a fault, and which make it partial (partial.go, overdue.go, apart.go).
//	    It warns of them (warning.go). This step comes last, so that its failure stops no alert.
//
// A FOR that no row has confirmed waits for the usual lateness of its series (sender.go).
//
// # Terms and owners
//
// A series is a child table. An event is a start or an end of an alarm in one series, and a trip is the time between
// the two. The history is the table of all events. A note is a vnode's record that a series has received late rows.
// A revision is a DELETE, DROP or SET TAG: it changes what the stored rows say, although no row has arrived.
//
//	Service          one for each host; runs the statements, and starts the watchers
//	└ watcher        one for each table; has the debts and the tracks, which last from pass to pass
//	  ├ track        one alarm of one series: its machine, and its events in the history
//	  └ pass         one evaluation of the table; has a reader, and a rule for each alarm
//	    └ replay     reads some series from one time on, and feeds their tracks
//
// A watcher and all below it belong to one goroutine.
//
// # What one late row causes
//
// An alarm has WHEN level > 90 FOR 5m. A tank has sent 95 at 06:00 and nothing since, so the history has "raised" at
// 06:05. At 09:00 a gateway delivers one more row: 40 at 06:02.
//
//  1. The row is older than apply.LateAfter, so each replica of its vnode notes the series and the time 06:02. A row
//     that is less late gets no note and needs none, because each pass replays the whole window again.
//  2. The next pass replays the window, which starts at about 08:58:45. Of the older rows, that replay sees only the last
//     value, which is 40. On its own, it would clear the alarm just before the window.
//  3. collectDebts reads the note, and gives the series a debt from 06:02.
//  4. payDebts replays a debt of the last ten minutes at once. An older one, like this, waits for its turn, usually
//     within the same pass. replayAgain discards the result of step 2 for this series. It starts a new machine with
//     the state that the history has just before 06:02, which is normal, and the last row before 06:02, which is 95.
//     lookBack reads further back, and finds that WHEN has held since 06:00.
//  5. The machine gets the row of 06:02, which ends the FOR before it is due. It then reaches the recorded event of 06:05.
//     The rows disprove that event, and its time is not frozen (times.go), so the machine does not repeat it.
//  6. track.corrections finds the event in the history but not in the replay, and overwrites it with "withdrawn".
//     track.news finds that the last alert has said "raised" while the series is normal, and sends "cleared" as a correction.
//  7. The pass writes the alert, and then the history. It removes the debt, and stores in the table uptime that all rows
//     up to 09:00 have been replayed. After a failover before that, the next leader reads the same note, and repeats the replay.
//
// The same steps handle every other late row; only the difference in step 6 varies. A row that merely shifts a trip
// corrects the history and sends nothing. A row that reveals a trip adds its events, and sends "raised", or a report
// of a past trip if the trip is over. A row that changes no event causes only the replay.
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
//   - A5. An alarm that cannot be evaluated, or cannot see a trip, raises VALUE_ALARM_FAILING. No other state of it
//     concerns the cluster.
//
// invariants_test.go checks A1 to A4 without a host. TestAlarmHistory in test/model checks A1 and A3 through failovers.
// docs/internals/decisions/0070-value-alarms.md has the reasons.
package valuealarm
