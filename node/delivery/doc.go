// Package delivery decides which alerts on values, reminders and reports a target gets, and when. The notify.Rule of the
// target has the choices. The courier of each target calls NextAlert every second, sends the result, and confirms it.
//
//	message    is due when                                           its confirmation
//	alert      the outbox has a row that is not sent (outbox.go)     marks the row as sent
//	reminder   the history has an old trip without an                adds a row to the outbox
//	           acknowledgement, and the outbox no recent reminder
//	           (reminder.go)
//	report     its time of day has passed (report.go)                stores that time in the cluster's settings
//
// # Invariants
//
//   - D1. No timer decides a message. What is due follows from replicated state, so a failover or a restart loses none.
//   - D2. A message is confirmed only after its target has accepted it. It is repeated if its host fails in between.
//   - D3. A reminder is composed when it is sent, and never waits in a queue. So none follows an acknowledgement,
//     however long its target was down.
//   - D4. A report has all rows or none, and only rows that each account could read that can change its query.
//
// docs/internals/decisions/0070-value-alarms.md has the reasons.
package delivery
