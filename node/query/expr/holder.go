package expr

import "github.com/tarbitrator/tarbitrator/internal/col"

// This file defines how the executor leads the functions with Function.Holds through the time of one table.
// There are two ways:
//
//   - If the groups are the windows of INTERVAL, or whole tables, each is one stretch of time. Its rows or partial
//     states are added first, and a Holder then extends it to its bounds.
//   - If the groups depend on held values or on the clock, the time is divided into pieces, and a group may have many.
//     A Follower receives each piece together with its rows.

// Sample is a value of a table. The zero Sample, whose value is NULL, means that there is none.
type Sample struct {
	Time  int64
	Value col.Value
}

// Around has what a call needs to know of a table outside the time range of the query.
type Around struct {
	Held Held // the argument of a held function just before the range

	// Before and After are the nearest readings of INCREASE.
	Before, After Sample
	// Jumps returns the results of CounterJumps that cover the time [from, to], as far as that is within JumpMargin of the
	// range. For a Holder, they omit the range itself. It is expensive.
	Jumps func(from, to int64) []col.Value
}

// Holder is implemented by the accumulators of the functions with Function.Holds, unless Aggregate.IsDivided is set.
// After all rows of a table have been added, the executor passes through its windows in time order.
type Holder interface {
	// Begin starts a table. groups are its windows that have rows, in time order.
	Begin(groups []int32, around *Around)
	// Hold extends the next window to the time range [from, to), which may be empty. It is called for each
	// of groups, and for windows without rows between them.
	Hold(group int32, from, to int64)
	// Covers reports whether the value is known at ts, if there is no row between the last window and ts.
	Covers(ts int64) bool
	// Clear empties a group, so that it can serve the next window without rows.
	Clear(group int32)
}

// Follower takes the place of Holder if Aggregate.IsDivided is set. For each piece of a table's time, in order, the
// executor calls Enter, Add for the piece's rows, and Leave. It may skip time for which MayKnow is false.
type Follower interface {
	Accumulator
	// Start starts a table.
	Start(around *Around)
	// MayKnow reports whether the value may be known from ts on, until the next row. isTail means that no row follows.
	MayKnow(ts int64, isTail bool) bool
	// Enter starts a piece of a group. Only INCREASE has a gate: the gain in the piece counts if it is true,
	// is 0 if it is false, and is unknown if it is NULL.
	Enter(group int32, ts int64, gate col.Value)
	// Leave ends the piece before ts.
	Leave(ts int64)
	// End ends the table, which completes its groups.
	End()
	// Knows reports whether the value is known at some time of a complete group.
	Knows(group int32) bool
}
