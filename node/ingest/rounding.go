package ingest

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
)

// A database rounds timestamps down to its precision, so two samples of a request may meet in one row.
// This file finds the samples that have lost a value in that way, for all protocols. Samples with exactly
// the same time are meant to replace each other, and samples with different fields lose nothing.

// A RoundingLog lists the samples of one request. T is what the caller needs to report one.
type RoundingLog[T any] struct {
	Memory *alloc.Allocator

	runs    []sampleRun
	samples []sample[T]
	rounded bool // some sample has lost digits
}

// A sampleRun is consecutive samples with the same table and fields.
type sampleRun struct {
	table  string
	fields []string
}

type sample[T any] struct {
	item T
	time int64
	cut  int32
	run  int32
}

// Begin sets the table and the fields of the following samples. It retains fields.
func (l *RoundingLog[T]) Begin(table string, fields []string) {
	l.runs = alloc.Append(l.Memory, l.runs, sampleRun{table, fields})
}

// Add appends a sample. cut is the part of its time that ts lacks, in any one unit. The samples of a table must
// be added in the order in which they are written.
func (l *RoundingLog[T]) Add(ts int64, cut int32, item T) {
	l.samples = alloc.Append(l.Memory, l.samples, sample[T]{item, ts, cut, int32(len(l.runs) - 1)})
	l.rounded = l.rounded || cut != 0
}

// A Replacement is a sample that has lost a value to a later one with a different time.
type Replacement[T any] struct {
	Item         T
	Table, Field string
	Time         int64
}

// Reason returns the cause of the loss and the remedy.
func (r *Replacement[T]) Reason(p col.Precision) string {
	return fmt.Sprintf("a later value of %.64q replaced this one, because PRECISION '%s' rounds both times to %s: "+
		"use a database with a finer PRECISION", r.Field, p, p.Time(r.Time).Format(time.RFC3339Nano))
}

// Replaced yields the samples that have lost a value, the last one first.
func (l *RoundingLog[T]) Replaced(yield func(Replacement[T]) bool) {
	if !l.rounded || l.ascends() {
		return
	}

	// Find the rows in which different times meet, so that only their fields need a map entry.
	type rowKey struct {
		table string
		time  int64
	}
	type row struct {
		cut   int32 // of the first sample
		mixed bool
	}
	rows := map[rowKey]row{}
	for _, s := range l.samples {
		key := rowKey{l.runs[s.run].table, s.time}
		if r, found := rows[key]; !found {
			alloc.Put(l.Memory, rows, key, row{cut: s.cut})
		} else if r.cut != s.cut {
			rows[key] = row{mixed: true}
		}
	}

	type valueKey struct {
		rowKey
		field string
	}
	stored := map[valueKey]int32{} // the cut of the sample whose value remains
	for _, s := range slices.Backward(l.samples) {
		run := &l.runs[s.run]
		key := rowKey{run.table, s.time}
		if !rows[key].mixed {
			continue
		}
		lost := -1
		for i, field := range run.fields {
			if cut, found := stored[valueKey{key, field}]; !found {
				alloc.Put(l.Memory, stored, valueKey{key, field}, s.cut)
			} else if cut != s.cut && lost < 0 {
				lost = i
			}
		}
		if lost >= 0 && !yield(Replacement[T]{s.item, run.table, run.fields[lost], s.time}) {
			return
		}
	}
}

// ascends reports whether each table's samples go forward in time, and share a row only if their times are equal.
// That is the usual case, and needs no memory for each row.
func (l *RoundingLog[T]) ascends() bool {
	latest := map[string]*sample[T]{}
	var previous *sample[T]
	for i := range l.samples {
		s := &l.samples[i]
		if i == 0 || s.run != previous.run {
			previous = latest[l.runs[s.run].table]
		}
		if previous != nil && !Follows(previous.time, previous.cut, s.time, s.cut) {
			return false
		}
		previous = s
		if i+1 == len(l.samples) || l.samples[i+1].run != s.run {
			alloc.Put(l.Memory, latest, l.runs[s.run].table, s)
		}
	}
	return true
}

// Follows reports whether the second sample has a later row than the first, or exactly the same time.
// A table loses nothing to rounding if each of its samples follows the one before.
func Follows(firstTime int64, firstCut int32, secondTime int64, secondCut int32) bool {
	return secondTime > firstTime || secondTime == firstTime && secondCut == firstCut
}
