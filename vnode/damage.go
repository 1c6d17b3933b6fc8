package vnode

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// Damage is what is wrong with the files of a replica, until they are repaired.
type Damage struct {
	What string // was found first; empty: nothing is wrong

	// If rows can't be fetched:
	Why    string
	First  LostRows
	Ranges int // like First, in all
	// CopyWanted says that another replica waits for a copy of this one, which waits for the rows.
	CopyWanted bool
}

// LostRows is a range of a table in which rows may be missing.
type LostRows struct {
	Table       string
	Time        string // the name of its first column
	Dropped     bool   // it is in the trash
	First, Last string // timestamps, as SQL takes them
}

func (l LostRows) String() string {
	return fmt.Sprintf("rows of table %s from %s to %s", l.Table, l.First, l.Last)
}

// Damage tells what is wrong now.
func (v *Vnode) Damage() (d Damage) {
	s := v.current.Load()
	why := s.repairs.stuck.Load()
	for _, file := range slices.Backward(s.store.Damage()) {
		if len(file.Gaps) > 0 && why != nil {
			d = Damage{What: file.What, Why: *why, First: s.describe(file.Gaps[0]), Ranges: d.Ranges + len(file.Gaps)}
			d.CopyWanted = s.repairs.copyWanted.Load()
		} else if d.Ranges == 0 {
			d.What = file.What
		}
	}
	return d
}

// describe is a gap in the words of users.
func (s *state) describe(g store.Gap) LostRows {
	text := func(ts int64) string { return s.cfg.Precision.Time(ts).UTC().Format(time.RFC3339Nano) }
	l := LostRows{First: text(g.From), Last: text(g.To - 1), Dropped: true}
	owners, _ := readSeriesOwners(s.records()) // state.load has checked all records
	if t := s.catalog.stored(owners.table(g.Series)); t != nil {
		live := s.catalog.table(t.Name)
		l.Table, l.Time, l.Dropped = t.Name, t.Schema().All()[0].Name, live == nil || live.id != t.id
	}
	return l
}

// records is those of the last entry.
func (s *state) records() store.Records {
	view := s.viewOf([]store.Series{}, store.Span{})
	defer view.Close()
	return view.Records
}

// complete is nil unless rows are known to be missing.
func (s *state) complete() error {
	view := s.viewOf([]store.Series{}, store.Always)
	defer view.Close()
	return view.Complete()
}

// assess turns what readers have found into gaps, closes those whose rows have ceased to exist, and
// lists the files that have any left. The caller has the turn to repair.
func (s *state) assess() (open []store.Damage, err error) {
	damage := s.store.Damage()
	if len(damage) == 0 {
		return nil, nil
	}
	records := s.records() // after the files: it knows all their series
	at, err := readPosition(records)
	if err != nil {
		return nil, err
	}
	series, err := allSeries(records)
	if err != nil {
		return nil, err
	}
	for _, d := range damage {
		if d.More {
			s.store.Admit(d, series, at.stamp)
			s.repairs.advanced = time.Now()
		}
	}
	for _, d := range s.store.Damage() {
		var left []store.Gap
		for _, g := range d.Gaps {
			if _, exists := slices.BinarySearch(series, g.Series); exists && g.To > at.retained().From {
				left = erasuresOf(records, g.Series).union(at.horizon.expired.of(g.Series)).appendLeft(left, g)
			}
		}
		if _, err := s.store.Fill(&d, nil, left); err != nil {
			return nil, err
		}
		if len(d.Gaps) > 0 {
			open = append(open, d)
		}
	}
	return open, nil
}

// allSeries is those of all tables, live or in the trash, in order.
func allSeries(records store.Records) (list []store.Series, err error) {
	err = walkObjects(records, []byte{keyObject}, func(of objectID, record []byte) error {
		o, err := parseObject(record)
		if err == nil && (o.kind == objectPlain || o.kind == objectChild && records.Get(objectKey(keyObject, o.stable)) != nil) {
			list = appendSeries(list, records, of)
		}
		return err
	})
	slices.Sort(list)
	return list, err
}

// appendLeft appends what is left of a gap where nothing has erased all that it may lack.
func (list erasures) appendLeft(left []store.Gap, g store.Gap) []store.Gap {
	for _, e := range list.within(g.From, g.To-1) {
		if e.upTo.stamp <= g.Stamp { // with equal stamps, a lost value may be above the erasure
			continue
		}
		if before := g; g.From < e.From {
			before.To = e.From
			left = append(left, before)
		}
		g.From = e.To
	}
	if g.From < g.To {
		left = append(left, g)
	}
	return left
}
