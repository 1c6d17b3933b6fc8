package expr

import (
	"cmp"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"sort"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file implements the selectors that keep many rows of a group. They treat their arguments
// and break ties like those in pick.go.

// ranking keeps the best rows of each group, best first. It computes TOP, BOTTOM, TAIL and SAMPLE.
type ranking struct {
	states[[]rankedRow]
	pickRule
	limit, offset int
	random        *rand.Rand // for SAMPLE, which ranks rows by a random key
}

type rankedRow struct {
	time        int64
	key, result col.Value
}

func (rule pickRule) bindRanking(c *call, a *Aggregate) error {
	a.NeedsTime = !rule.byValue
	a.create = func() Accumulator {
		return &ranking{pickRule: rule, limit: int(c.option(1, 1)), offset: int(c.option(2, 0))}
	}
	return nil
}

// bindSample derives the seed from the statement, so that companions draw the same keys.
func bindSample(c *call, a *Aggregate) error {
	a.create = func() Accumulator {
		return &ranking{limit: int(c.option(1, 1)), random: rand.New(rand.NewPCG(uint64(c.Time.Now.UnixNano()), 0))}
	}
	return nil
}

func (a *ranking) Add(times []int64, args []col.Values, runs []Run) error {
	skip := args[0].Nulls
	if a.keepsNulls {
		skip = nil
	}
	for group, i := range eachRow(runs, skip) {
		rows, key := &a.groups[group], timestamp(times[i])
		if a.byValue {
			key = args[0].Value(i)
		} else if a.random != nil {
			key = integer(a.random.Int64())
		}
		beats := func(j int) bool { return a.wins(Compare(key, (*rows)[j].key), times[i], (*rows)[j].time) }
		if n := len(*rows); n == a.limit+a.offset {
			if !beats(n - 1) {
				continue
			}
			Keep(a.memory, &(*rows)[n-1].result, col.Value{})
			*rows = (*rows)[:n-1]
		}
		row := rankedRow{time: times[i], key: key}
		Keep(a.memory, &row.result, args[len(args)-1].Value(i))
		*rows = slices.Insert(alloc.Grow(a.memory, *rows, 1), sort.Search(len(*rows), beats), row)
	}
	return nil
}

func (a *ranking) AppendResult(dst *col.Values, group int32) error {
	rows := a.groups[group]
	if a.random != nil {
		rows = slices.SortedStableFunc(slices.Values(rows), func(x, y rankedRow) int { return cmp.Compare(x.time, y.time) })
	}
	for _, row := range rows[min(a.offset, len(rows)):] {
		dst.AppendValue(row.result)
	}
	return nil
}

// tally counts the distinct values of each group. It computes UNIQUE and MODE.
type tally struct {
	states[[]distinctValue]
	all     bool           // yield every value, including NULL, and not only the most frequent
	indexes map[string]int // by group and value: the index in the group's slice
	key     []byte         // buffer
}

// distinctValue holds the frequency of a value, and its earliest row.
type distinctValue struct {
	count, time int64
	result      col.Value
}

func bindTally(c *call, a *Aggregate) error {
	a.create = func() Accumulator { return &tally{all: c.function.MultiRow, indexes: map[string]int{}} }
	return nil
}

func (a *tally) Add(times []int64, args []col.Values, runs []Run) error {
	skip := args[0].Nulls
	if a.all {
		skip = nil
	}
	for group, i := range eachRow(runs, skip) {
		a.key = binary.BigEndian.AppendUint32(alloc.Grow(a.memory, a.key[:0], 4), uint32(group))
		a.key = AppendKey(a.memory, a.key, &args[0], i)
		index, found := a.indexes[string(a.key)]
		if !found {
			index = len(a.groups[group])
			alloc.Put(a.memory, a.indexes, alloc.String(a.memory, a.key), index)
			a.groups[group] = alloc.Append(a.memory, a.groups[group], distinctValue{})
		}
		d := &a.groups[group][index]
		d.count++
		if !found || times[i] < d.time {
			d.time = times[i]
			Keep(a.memory, &d.result, args[len(args)-1].Value(i))
		}
	}
	return nil
}

func (a *tally) AppendResult(dst *col.Values, group int32) error {
	var mode distinctValue
	for _, d := range a.groups[group] {
		if a.all {
			dst.AppendValue(d.result)
		} else if d.count > mode.count || d.count == mode.count && d.time < mode.time {
			mode = d
		}
	}
	if !a.all {
		dst.AppendValue(mode.result)
	}
	return nil
}
