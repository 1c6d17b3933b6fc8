package vnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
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

// Rows that the disk has lost are fetched from another replica (store/damage.go). It must have
// applied all that the file held: then it has each lost value, or what has ended it. And this one
// must have applied as much before it takes them: then they change nothing but the loss.

// Peer calls Vnode.Patch of another replica of the group.
type Peer func(ctx context.Context, request []byte) ([]byte, error)

const (
	// repairPatience is for how long a repair is tried again that gets no further, with a
	// repairPause in between. A replica may be a moment behind, or find damage of its own.
	repairPatience = 3 * time.Second
	repairPause    = 50 * time.Millisecond
	// repairRest is the time to the next try after that. Statements fail at once meanwhile.
	repairRest = 2 * time.Second
	// rereadEvery is how often the disk is asked again for what nobody else gives. It may take
	// seconds over a bad sector, and does nothing else meanwhile.
	rereadEvery = time.Minute
	// patchWithin bounds one request.
	patchWithin = 5 * time.Second
	// gapsAtOnce is how many gaps a request names.
	gapsAtOnce = 1024
)

var (
	errNoPeer     = errors.New("there is no other replica")
	errLostOnPeer = errors.New("the other replica has lost rows there, too")
)

// repairs is how the repair of a state stands.
type repairs struct {
	stuck atomic.Pointer[string] // why gaps stay; nil: nobody has given up
	turn  chan struct{}          // holds a token while somebody repairs

	copyWanted atomic.Bool // a copy was refused for the gaps that are open

	// Owned by who has the turn:
	advanced time.Time // gaps were last found, or fetched
	gaveUp   time.Time
	reread   time.Time
}

// runRepairs repairs what merges, copies and scrubs find, until ctx ends.
func (s *state) runRepairs(ctx context.Context) {
	for loop.Pause(ctx, time.Second) == nil {
		s.repair(ctx)
	}
}

// despiteDamage calls read, which opens a view, until it meets no damage that can be repaired.
func (s *state) despiteDamage(ctx context.Context, read func() error) error {
	for {
		if again, err := s.repaired(ctx, read()); !again {
			return err
		}
	}
}

// repaired reports whether an error was of damage, and another try may get further now.
// If rows stay lost its error says which.
func (s *state) repaired(ctx context.Context, err error) (bool, error) {
	if !errors.Is(err, ErrDamaged) {
		return false, err
	}
	what := "some rows"
	if met, ok := errors.AsType[*store.DamageError](err); ok {
		if s.repair(ctx); ctx.Err() != nil {
			return false, context.Cause(ctx)
		}
		if s.store.Outdated(met) {
			return true, err
		}
		what = s.describe(met.Gap).String()
	}
	if !s.store.Reachable() {
		return false, ErrDiskFails
	}
	return false, fmt.Errorf("%s can't be read: %w, and no other host gives them; see SHOW ALARMS", what, ErrDamaged)
}

// repair closes gaps until there are none, it gets no further, or ctx ends.
func (s *state) repair(ctx context.Context) {
	r := &s.repairs
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-ctx.Done():
		return
	}
	for {
		open, err := s.assess()
		if len(open) > 0 && !r.advanced.After(r.gaveUp) && time.Since(r.gaveUp) < repairRest {
			return
		}
		for _, d := range open {
			err = cmp.Or(err, s.fetch(ctx, &d))
		}
		if err != nil && s.reread() {
			continue
		}
		switch {
		case err == nil:
			r.stuck.Store(nil)
			r.copyWanted.Store(false)
			return
		case ctx.Err() != nil:
			return
		case time.Since(r.advanced) >= repairPatience, errors.Is(err, errNoPeer):
			why := err.Error()
			if r.gaveUp = time.Now(); r.stuck.Swap(&why) == nil {
				s.log.Error("rows that the disk has lost can't be fetched: see SHOW ALARMS", "err", err)
			}
			return
		}
		_ = loop.Pause(ctx, repairPause) // ctx is looked at above
	}
}

// reread reports whether the disk has given back what it had lost of any file.
func (s *state) reread() (back bool) {
	if time.Since(s.repairs.reread) < rereadEvery {
		return false
	}
	for _, d := range s.store.Damage() {
		back = len(d.Gaps) > 0 && s.store.Reread(d) || back
	}
	s.repairs.reread = time.Now()
	return back
}

// fetch fills the gaps of a file from one replica after the other.
func (s *state) fetch(ctx context.Context, d *store.Damage) error {
	err := errNoPeer
	for _, peer := range s.cfg.Peers() {
		if err = s.fetchFrom(ctx, peer, d); err == nil {
			s.log.Warn("rows that the disk has lost were fetched from another host", "found", d.What)
			break
		}
	}
	return err
}

func (s *state) fetchFrom(ctx context.Context, peer Peer, d *store.Damage) error {
	var lost []store.Gap
	for todo := d.Gaps; len(todo) > 0; {
		p, err := s.askPatch(ctx, peer, store.Request{Applied: min(d.Holds, s.lastEntry()), Gaps: todo[:min(len(todo), gapsAtOnce)]})
		if err != nil {
			return err
		}
		lost, todo = append(lost, p.Lost...), slices.Concat(p.Rest, todo[p.Answered:])
		if smaller, err := s.store.Fill(d, p.Blocks, slices.Concat(lost, todo)); err != nil {
			return err
		} else if smaller {
			s.repairs.advanced = time.Now()
		}
	}
	if len(lost) > 0 {
		return errLostOnPeer
	}
	return nil
}

// askPatch gets a patch, and waits until this replica may take it.
func (s *state) askPatch(ctx context.Context, peer Peer, q store.Request) (*store.Patch, error) {
	ctx, cancel := context.WithTimeout(ctx, patchWithin)
	defer cancel()
	answer, err := peer(ctx, q.Encode())
	if err != nil {
		return nil, err
	}
	p, err := q.ParsePatch(answer)
	for err == nil && s.position().index < p.Applied {
		if loop.Pause(ctx, time.Millisecond) != nil {
			err = fmt.Errorf("this replica has yet to catch up to entry %d", p.Applied)
		}
	}
	return p, err
}

// lastEntry is the last one that Apply has met. The index of a copy may be that of an election,
// which other replicas never report as applied.
func (s *state) lastEntry() id.Index {
	at, _ := readPosition(s.records()) // state.load has read it, or Apply written
	return at.index
}

// Patch gives another replica rows that its disk has lost. It waits for no repair of its own,
// which may be waiting for that replica.
func (v *Vnode) Patch(request []byte) ([]byte, error) {
	q, err := store.ParseRequest(request)
	if err != nil {
		return nil, err
	}
	s, err := v.enter()
	if err != nil {
		return nil, err
	}
	defer s.leave()
	series := make([]store.Series, len(q.Gaps))
	for i, g := range q.Gaps {
		series[i] = g.Series
	}
	view := s.viewOf(slices.Compact(series), store.Always)
	defer view.Close()
	at, err := readPosition(view.Records)
	if err != nil {
		return nil, err
	}
	if at.index < q.Applied {
		return nil, fmt.Errorf("its replica is behind: it has entry %d, and %d is needed", at.index, q.Applied)
	}
	p, err := view.Patch(q.Gaps)
	if err != nil {
		return nil, err
	}
	if len(p.Lost) > 0 && !s.store.Reachable() {
		return nil, ErrDiskFails
	}
	p.Applied = at.index
	return p.Encode(), nil
}

// Scrub reads everything that this replica has on its disk and checks it. After each piece rest is
// called with its bytes: how long it takes is how gentle the scrub is.
//
// What it finds is no error: Run repairs it, and Damage tells of it until then. An error says
// why not all was read: ctx, ErrClosed, ErrReplaced, or what kept it from reading.
func (v *Vnode) Scrub(ctx context.Context, rest func(ctx context.Context, bytes int) error) error {
	return v.withState(ctx, func(ctx context.Context, s *state) error {
		err := s.store.Scrub(func(bytes int) error { return cmp.Or(rest(ctx, bytes), context.Cause(ctx)) })
		return cmp.Or(context.Cause(ctx), err)
	})
}
