package expr

import (
	"encoding/binary"
	"iter"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file has the rule by which INCREASE turns two readings of a counter into a step. A jump is a step of more than
// a tenth of the larger reading. Any other step is the difference, even if it is negative, so flicker adds up to nothing.
//
// A drop is a jump down. It is a rollover, a restart, or unknown, unless it is part of a glitch (glitch.go).

// reading is a value of a counter. bits has the bits of a float, or an integer plus counterRule.zero, so
// that the difference of two 64-bit integers is exact.
type reading struct {
	time int64
	bits uint64
}

// jump is a pair of consecutive readings that are far apart.
type jump struct{ from, to reading }

const jumpBytes = 32

func (j jump) append(b []byte) []byte {
	for _, r := range [...]reading{j.from, j.to} {
		b = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, uint64(r.time)), r.bits)
	}
	return b
}

// eachJump yields the jumps that append has written. It ignores an incomplete one at the end.
func eachJump(encoded []byte) iter.Seq[jump] {
	return func(yield func(jump) bool) {
		for b := encoded; len(b) >= jumpBytes; b = b[jumpBytes:] {
			word := func(i int) uint64 { return binary.LittleEndian.Uint64(b[8*i:]) }
			if !yield(jump{reading{int64(word(0)), word(1)}, reading{int64(word(2)), word(3)}}) {
				return
			}
		}
	}
}

// counterRule computes the steps of one call of INCREASE. It is read-only.
type counterRule struct {
	isFloat       bool
	zero          uint64 // the bits of the integer 0
	longestGlitch int64

	// rollover is negative if the call has none. rolloverRest is what a float64 lacks of a large integer.
	rollover, rolloverRest float64
}

// splitInteger returns two floats whose exact sum is n. rest is zero if one float suffices.
func splitInteger(n uint64) (most, rest float64) {
	const lostBits = 1<<(64-53) - 1
	if n < 1<<53 {
		return float64(n), 0
	}
	return float64(n &^ lostBits), float64(n & lostBits)
}

func (r *counterRule) readingOf(s Sample) reading {
	if r.isFloat {
		return reading{s.Time, math.Float64bits(s.Value.Float)}
	}
	return reading{s.Time, uint64(s.Value.Int) + r.zero}
}

func (r *counterRule) readingAt(x *col.Values, row int, ts int64) reading {
	if r.isFloat {
		return reading{ts, math.Float64bits(x.Floats[row])}
	}
	return reading{ts, uint64(x.Ints[row]) + r.zero}
}

// difference returns to - from.
func (r *counterRule) difference(from, to reading) float64 {
	switch {
	case r.isFloat:
		return math.Float64frombits(to.bits) - math.Float64frombits(from.bits)
	case to.bits >= from.bits:
		return float64(to.bits - from.bits)
	}
	return -float64(from.bits - to.bits)
}

// number returns the value of a reading.
func (r *counterRule) number(x reading) float64 { return r.difference(reading{bits: r.zero}, x) }

// isJump reports whether a step from a reading is a jump.
func isJump(from, step float64) bool {
	tenfold := 10 * math.Abs(step)
	return tenfold > math.Abs(from) && tenfold > math.Abs(from+step)
}

// areApart reports whether the step between two readings is a jump.
func (r *counterRule) areApart(from, to reading) bool {
	return isJump(r.number(from), r.difference(from, to))
}

// hasGlitches reports whether the step of a jump depends on other jumps. With the rollover 0 there are no glitches,
// because 500, 0, 510 and 100, 500, 105 are then restarts.
func (r *counterRule) hasGlitches() bool { return r.rollover != 0 }

// step returns the step between two true readings, and whether it is known.
func (r *counterRule) step(from, to reading) (step float64, known bool) {
	step, known = r.difference(from, to), true
	if step < 0 && isJump(r.number(from), step) {
		step, known = r.stepOfDrop(jump{from, to})
	}
	return step, known && isFinite(step)
}

// stepOfDrop returns the step of a counter that has restarted, or of one that has rolled over.
func (r *counterRule) stepOfDrop(j jump) (step float64, known bool) {
	if r.rollover == 0 {
		return r.number(j.to), r.number(j.to) >= 0
	}

	step = r.rollover - r.number(j.from) + r.number(j.to)
	if !r.isFloat {
		drop, dropRest := splitInteger(j.from.bits - j.to.bits)
		step = (r.rollover - drop) + (r.rolloverRest - dropRest)
	}
	return step, step >= 0 && step <= r.rollover/10 // a larger step is more likely a new meter
}
