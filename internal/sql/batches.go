package sql

import (
	"math"
	"slices"
)

// Batches is the rows of one INSERT. Tables of the same columns share a batch, so a row of each
// of many tables takes no more memory than many rows of one. The zero value is empty.
type Batches struct {
	all  []*batch // in use up to used; the others are memory
	used int
}

// batch is the rows for which a statement names the same columns of equal tables.
type batch struct {
	table []Column
	names []string // empty: all
	plan  []slot
	named []Column
	rows  Rows
}

// fewBatches is how many are searched for a table, and kept by Reset.
const fewBatches = 64

// Reset empties the batches and keeps their memory.
func (s *Batches) Reset() {
	for _, b := range s.all[:s.used] {
		b.names = nil // they would keep the whole statement
	}
	s.all, s.used = slices.Delete(s.all, min(len(s.all), fewBatches), len(s.all)), 0
}

// batchFor finds or begins the batch for these columns of a table.
func (s *Batches) batchFor(table []Column, names []string) (*batch, error) {
	for _, b := range s.all[max(0, s.used-fewBatches):s.used] {
		if &b.table[0] == &table[0] && len(b.table) == len(table) && slices.Equal(b.names, names) {
			return b, nil
		}
	}
	if s.used > 0 { // plain tables have columns of their own, which are often alike
		if b := s.all[s.used-1]; slices.Equal(b.names, names) && slices.Equal(b.table, table) {
			return b, nil
		}
	}
	if s.used == len(s.all) {
		s.all = append(s.all, &batch{})
	}
	b := s.all[s.used]
	b.table, b.names = table, names
	s.used++
	return b, b.makePlan()
}

// slot is where the values at one place of the groups go.
type slot struct {
	column *Column
	values *Values  // nil: the timestamp
	ints   *[]int64 // where integers go
	form   Storage
	stop   byte  // what follows the value: a comma, or the closing parenthesis
	single bool  // round to 32 bits
	limit  int   // bytes of a VARCHAR, -1 for all others
	min    int64 // of integers
	max    int64
}

// makePlan finds the column of every value of a group.
func (b *batch) makePlan() error {
	table, rows := b.table, &b.rows
	b.plan = slices.Grow(b.plan[:0], max(len(b.names), 1))
	if len(b.names) == 0 {
		b.plan = slices.Grow(b.plan, len(table))
		rows.Init(table[1:])
		for i := range table {
			b.plan = append(b.plan, newSlot(&table[i], i-1, rows))
		}
	} else if err := b.planNamed(); err != nil {
		return err
	}
	for i := range b.plan {
		b.plan[i].stop = ','
	}
	b.plan[len(b.plan)-1].stop = ')'
	return nil
}

func (b *batch) planNamed() error {
	table, rows := b.table, &b.rows
	places, err := placesOf(table, b.names)
	if err != nil {
		return err
	}
	b.named = b.named[:0]
	for _, i := range places {
		if i > 0 {
			b.named = append(b.named, table[i])
		}
	}
	rows.Init(b.named)
	at := 0
	for _, i := range places {
		if i == 0 {
			b.plan = append(b.plan, newSlot(&table[0], -1, rows))
			continue
		}
		b.plan = append(b.plan, newSlot(&table[i], at, rows))
		at++
	}
	return nil
}

// fewNames is how many names are looked up one by one: a map of all columns would
// cost more.
const fewNames = 16

// placesOf is where the columns of these names stand in a table. Each is there once,
// the timestamp among them.
func placesOf(table []Column, names []string) ([]int, error) {
	find := func(name string) int { return indexOf(table, name) }
	if len(names) > fewNames {
		at := make(map[string]int, len(table))
		for i, c := range table {
			at[c.Name] = i
		}
		find = func(name string) int {
			if i, ok := at[name]; ok {
				return i
			}
			return -1
		}
	}
	places := make([]int, len(names))
	seen := make(Bitmap, (len(table)+63)/64)
	for k, name := range names {
		i := find(name)
		if i < 0 && name == "tbname" {
			return nil, errorf(CodeNotSupported, "INSERT with tbname among the columns is not supported in this version: write INSERT INTO child USING st TAGS (...)")
		}
		if i < 0 {
			return nil, errorf(CodeColumnName, "Invalid column name: %s", name)
		}
		if seen.Get(i) {
			return nil, errorf(CodeColumnName, "Invalid column name: %s stands twice", name)
		}
		seen.Set(i)
		places[k] = i
	}
	if !seen.Get(0) {
		return nil, errorf(CodeColumnName, "Invalid column name: %s, the timestamp, must be among the columns", table[0].Name)
	}
	return places, nil
}

// newSlot is where the values of a column go: into column i of rows, or, if that is
// negative, into the timestamps.
func newSlot(c *Column, i int, rows *Rows) slot {
	info := &types[c.Type]
	sl := slot{column: c, form: info.storage, min: info.min, max: info.max, single: c.Type == TypeFloat, limit: -1}
	if c.Type == TypeUBigInt {
		sl.max = math.MaxInt64 // more takes the slow way
	}
	if c.Type == TypeVarchar {
		sl.limit = c.Length
	}
	if i < 0 {
		sl.ints = &rows.Timestamps
		return sl
	}
	sl.values = &rows.Columns[i]
	sl.ints = &sl.values.Ints
	return sl
}
