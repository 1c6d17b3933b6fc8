package valuealarm

import (
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file has the type for times, and explains those that decide whether the past may change (A2).
//
// The simplest design would replay the stored rows, and make the history equal to the result. But a replay sees today's
// rows, tags and condition. After a DELETE it would withdraw a trip that did happen, and after a new limit it would
// report trips that never were. So each of the following times protects the history from one such cause.
// They look alike, but cannot be merged: some are compared with the time of a row, and others with the time at which
// a row was stored; some hold for an alarm, and others for one series; some give way to a late row, and others do not.
//
// Before these times, a replay corrects no recorded event. Older rows give only the state at that time:
//
//   - timing.appliesFrom is when the alarm was created (or its SINCE), or replaced. It is table.dbCreatedAt instead, if the
//     database was created again since. The earlier events came from another condition, or from other rows.
//   - machine.floor is just before replay.start, or appliesFrom if that is later. The replay does not read the rows
//     before it one by one, so it cannot judge their events. It only adds the start of a trip that is still active.
//   - timing.oldestDue is maxAge before now, and no replay starts earlier. If a FOR has ended before it, the series is
//     raised at timing.presentAt, just before the window.
//
// Before these times, the history is frozen: a machine repeats the recorded events, whatever the rows say.
//
//   - timing.frozenBefore is one window before rule.watchedSince. That is appliesFrom, or else the later time at which the
//     alarm was restored, or watcher.upgradedAt. No pass has seen the rows that were stored earlier, and the promise is
//     that they give only the present state.
//   - machine.frozenBefore is pass.revisedAt, the last revision of the series. It is at least one FOR after pass.keptFrom,
//     where KEEP has removed rows. In both cases, the rows that caused the events may no longer be there.
//
// There is one exception to the frozen time. machine.arrived has the times of the rows that were stored after
// rule.watchedSince, and are new to this replay. The machine decides from such a row until one FOR after it, and
// further for as long as its state differs from the history. machine.firstOpen computes all this.
//
// pass.removedAt, the last revision that has removed rows, protects nothing. It tells "gone" from "cleared".
//
// For example, an alarm with WHEN level > 90 FOR 5m was created at 06:00. A tank had a trip from 08:05 to 08:30, and at
// 10:00 a DELETE removed its high rows. At 12:00 two late rows arrive: 95 at 07:00, and 40 at 07:20.
//
//	  06:00         07:00   07:25      08:05   08:30      10:00                 11:58:45      12:00
//	────┼─────────────┼───────┼──────────┼───────┼──────────┼──────────────────────┼────────────┼──▶
//	appliesFrom       └arrived┘          └─trip──┘    machine.frozenBefore    windowStart      now
//	     not replayed │ rows  │    the history decides      │           the rows decide
//	                  │ decide│
//
// The replay starts at 07:00. That time is frozen, but the rows have arrived, so the machine adds "raised" at 07:05 and
// "cleared" at 07:20. At 08:05 the rows say 40, but the time is frozen and no row has arrived there, so the trip stays.
// From 10:00 on, the rows decide. A late row of 05:00 would instead count only as the level at 06:00, if no row follows it
// before then.

// An instant is a time in Unix nanoseconds: that of a row, or of the cluster's clock. Zero means none.
//
// No two events of a series have the same instant, so the code says t+1 for "just after t", and t-1 for "just before t".
// Statements and the names of child tables contain instants as plain numbers, so the type must not get a String method.
type instant int64

// never is later than any other instant.
const never instant = math.MaxInt64

func instantOf(t time.Time) instant { return instant(t.UnixNano()) }

// instantIn converts a timestamp of a database.
func instantIn(precision col.Precision, ts int64) instant {
	return instant(ts * int64(precision.Unit()))
}

// in returns t as a timestamp of a database. It rounds toward zero.
func (t instant) in(precision col.Precision) int64 { return int64(t) / int64(precision.Unit()) }

func (t instant) time() time.Time { return time.Unix(0, int64(t)) }

func (t instant) add(d time.Duration) instant { return t + instant(d) }

func (t instant) sub(earlier instant) time.Duration { return time.Duration(t - earlier) }

// wholeMillis rounds t toward zero, to a time that every precision can express.
func (t instant) wholeMillis() instant { return t - t%instant(time.Millisecond) }

// A period is the time from from to to, both inclusive.
type period struct{ from, to instant }
