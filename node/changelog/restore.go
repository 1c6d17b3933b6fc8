package changelog

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file is the part of REVERT that runs on the leader of a vgroup: it reads the present values, and writes the old ones.
// That is an ordinary write, so it is recorded. It gets a version from before the read, and therefore loses to any
// correction that the read has missed.

// methodRevert undoes histories, which are sorted by table and time. It is idempotent.
const methodRevert rpc.JSON[[]*history, revertResult] = "changes.revert"

type revertResult struct {
	Values  int64    // that were put back
	Misfits []string // as table.column
}

// A place is where a value is stored.
type place struct {
	Table, Column string
	Time          int64 `json:",omitzero"` // in nanoseconds
	IsTag         bool  `json:",omitzero"`
}

// A history is the selected records of one place, and the others since the first of those.
type history struct {
	place
	Steps []step // the newest first
}

// A step is one record.
type step struct {
	Old, New logged
	Kept     bool `json:",omitzero"` // it is not selected
	IsRevert bool `json:",omitzero"`
	at       int64
}

func (s step) bytes() int { return stepBytes + len(s.Old.Text) + len(s.New.Text) }

func (h *history) bytes() (n int) {
	for _, s := range h.Steps {
		n += s.bytes()
	}
	return n
}

// undo returns the value that the place should have instead of present. It is idempotent.
//
// It goes back through the steps, and undoes each selected one whose new value the place has. That skips the records of
// writes that have failed. It ends at a step that is not selected, which is somebody's later correction, unless a REVERT
// has undone that step.
func (h *history) undo(present logged) logged {
	var revertedTo *logged // while it is set, the steps are those that an earlier REVERT has undone
	for i, s := range h.Steps {
		switch {
		case revertedTo != nil:
			if s.Old == *revertedTo {
				revertedTo = nil
			}
		case s.New != present:
			isSameWrite := i > 0 && s.New == h.Steps[i-1].New // it has had the row twice
			if s.Old != present && !isSameWrite {             // the place was written without a record, as after a DELETE
				return present
			}
		case !s.Kept:
			present = s.Old
		case s.IsRevert:
			revertedTo = &h.Steps[i].New
		default:
			return present
		}
	}
	return present
}

// wireValue is a logged in JSON, whose strings would not carry arbitrary bytes.
type wireValue struct {
	Number *float64 `json:",omitzero"`
	Text   []byte   `json:",omitzero"`
}

// MarshalJSON implements json.Marshaler.
func (l logged) MarshalJSON() ([]byte, error) {
	var w wireValue
	if l.IsNumber {
		w.Number = &l.Number
	}
	if l.IsText {
		w.Text = append([]byte{}, l.Text...)
	}
	return json.Marshal(w)
}

// UnmarshalJSON implements json.Unmarshaler.
func (l *logged) UnmarshalJSON(b []byte) error {
	var w wireValue
	err := json.Unmarshal(b, &w)
	*l = logged{IsNumber: w.Number != nil, IsText: w.Text != nil, Text: string(w.Text)}
	if l.IsNumber {
		l.Number = *w.Number
	}
	return err
}

// revertKey marks the context of the writes of REVERT.
type revertKey struct{}

// serveRevert serves methodRevert.
func (s *Service) serveRevert(ctx context.Context, g id.Group, histories []*history) (revertResult, error) {
	v, err := s.leader(ctx, g)
	if err != nil {
		return revertResult{}, err
	}
	ctx = context.WithValue(ctx, revertKey{}, true)
	return query.RetryOnSchemaChange(func() (revertResult, error) {
		r := &restoration{vnode: v}
		if err := r.run(ctx, histories); err != nil {
			return revertResult{}, err
		}
		return r.revertResult, nil
	})
}

// A restoration is one attempt of serveRevert.
type restoration struct {
	revertResult
	vnode   *vnode.Vnode
	version block.Version
	rows    op.Insert
	tags    []op.Statement
}

func (r *restoration) run(ctx context.Context, histories []*history) (err error) {
	if r.version, err = r.vnode.ReserveVersion(ctx); err != nil {
		return err
	}
	for len(histories) > 0 {
		n := 1
		for n < len(histories) && histories[n].Table == histories[0].Table {
			n++
		}
		if t := r.vnode.Table(histories[0].Table); t != nil { // otherwise it was dropped
			if err := r.addTable(ctx, t, histories[:n]); err != nil {
				return err
			}
		}
		histories = histories[n:]
	}

	if len(r.rows.Tables) > 0 {
		_, err = r.vnode.Write(ctx, op.Statement{Op: r.rows})
	}
	for len(r.tags) > 0 && err == nil {
		errs := r.vnode.WriteMany(ctx, r.tags)
		r.tags, err = r.tags[len(errs):], route.MostSevere(errs)
	}
	return err
}

// oldValue returns the value to write instead of present. ok is false if there is none.
func (r *restoration) oldValue(h *history, c col.Column, present col.Value) (_ col.Value, ok bool) {
	old := h.undo(loggedOf(present))
	if old == loggedOf(present) {
		return col.Value{}, false
	}
	v, fits := old.as(c)
	if fits {
		r.Values++
	} else {
		r.addMisfit(h)
	}
	return v, fits
}

func (r *restoration) addMisfit(h *history) {
	if name := h.Table + "." + h.Column; !slices.Contains(r.Misfits, name) && len(r.Misfits) < maxMisfits {
		r.Misfits = append(r.Misfits, name)
	}
}

const maxMisfits = 10

// addTable adds the old values of one table to r.rows and r.tags.
func (r *restoration) addTable(ctx context.Context, t *catalog.Table, histories []*history) error {
	schema := t.Schema()
	byTime, set := map[int64][]*history{}, op.SetTags{Table: t.Name}
	q := scan.Query{Name: t.Name, Tables: []*catalog.Table{t}, SchemaHash: schema.Hash()}
	var columns []col.Column
	var times []int64

	for _, h := range histories {
		tag, column := catalog.IndexOf(schema.Tags(), h.Column), schema.IndexInLive(h.Column)
		switch {
		case h.IsTag && tag >= 0:
			if old, ok := r.oldValue(h, schema.Tags()[tag], schema.Tag(t, tag)); ok {
				set.Names, set.Tags = append(set.Names, h.Column), append(set.Tags, old)
			}
		case !h.IsTag && column >= 0:
			ts := h.Time / int64(r.vnode.Precision().Unit())
			byTime[ts], times = append(byTime[ts], h), append(times, ts)
			if !slices.Contains(q.Columns, h.Column) {
				q.Columns, columns = append(q.Columns, h.Column), append(columns, schema.Live()[column])
			}
		default:
			r.addMisfit(h)
		}
	}
	if len(set.Names) > 0 {
		r.tags = append(r.tags, op.Statement{Op: set})
	}
	if len(times) == 0 {
		return nil
	}

	// A row that was deleted or has expired is not visited, and stays away.
	out := col.NewRows(columns, 0)
	q.Range = block.Range{From: times[0], To: times[len(times)-1] + 1}
	err := r.vnode.Visit(ctx, q, scan.Visitor{Rows: func(stored *col.Rows) error {
		for row, ts := range stored.Timestamps {
			r.addRow(out, byTime[ts], stored, row)
		}
		return nil
	}})
	if out.Len() > 0 {
		r.rows.Tables = append(r.rows.Tables, op.TableRows{
			Table: t.Name, ID: t.ID, Rows: out, SchemaHash: q.SchemaHash, HLCTime: r.version.HLCTime, Origin: r.version.Origin,
			SkipNulls: true, // an old value is never NULL
		})
	}
	return err
}

// addRow appends the old values of a stored row to out, which has the same columns.
func (r *restoration) addRow(out *col.Rows, histories []*history, stored *col.Rows, row int) {
	if len(histories) == 0 {
		return
	}
	values, changes := make([]col.Value, len(out.Columns)), false
	for _, h := range histories {
		j := slices.IndexFunc(out.Columns, func(c col.Values) bool { return c.Name == h.Column })
		if old, ok := r.oldValue(h, out.Columns[j].Column, stored.Columns[j].Value(row)); ok {
			values[j], changes = old, true
		}
	}

	if changes {
		out.Timestamps = append(out.Timestamps, stored.Timestamps[row])
		for j, v := range values {
			out.Columns[j].AppendValue(v)
		}
	}
}
