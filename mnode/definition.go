package mnode

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Definition is a statement about a super table that all vgroups of its database
// have to carry out. It stands in the View until they have, so that it is done in
// all of them, or in none, whoever dies.
//
//	Define ──▶ its first vgroup ──refuses──▶ EndDefinition, with the refusal
//	                 │ carries it out
//	                 ▼
//	           all other vgroups, as soon as each has a master ──▶ EndDefinition
//
// The first vgroup is the one in which a plain table of that name would be: it alone
// knows whether the name is free. Statements about one table go one after the other,
// those about different tables do not wait for each other.
//
// What a statement says is for the vgroups to read.
type Definition struct {
	Number   uint64 // never given out again: a vgroup carries out each number once
	Database string
	Table    string
	Drop     bool
	Lenient  bool `json:",omitempty"` // IF NOT EXISTS, IF EXISTS
	Text     SQL
	First    int // the place of the first vgroup among those of the database
	Created  time.Time
	Grace    Grace  `json:",omitzero"`  // of a drop or a shorter KEEP
	InTrash  bool   `json:",omitempty"` // it undrops or purges
	Alter    bool   `json:",omitempty"`
	Delete   Moment `json:",omitzero"`  // zero: it is no DELETE
	Unite    []byte `json:",omitempty"` // in place of Text: what another cluster has of the table
	Date     Date   `json:",omitzero"`
	// Align replaces Text after tnode recover: these vgroups adopt the newest state of
	// each super table. Every other definition of the database waits for that.
	Align []id.Group `json:",omitempty"`
}

// SQL is the text of a statement. Its literals may hold any bytes, but encoding/json replaces
// those that are not UTF-8. It is therefore encoded with one code point per byte (Latin-1).
type SQL string

// MarshalText implements encoding.TextMarshaler.
func (s SQL) MarshalText() ([]byte, error) {
	text := make([]byte, 0, len(s))
	for _, b := range []byte(s) {
		text = utf8.AppendRune(text, rune(b))
	}
	return text, nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *SQL) UnmarshalText(text []byte) error {
	raw := make([]byte, 0, len(text))
	for _, r := range string(text) {
		if r > unicode.MaxLatin1 {
			return fmt.Errorf("decode statement: %U is not a byte", r)
		}
		raw = append(raw, byte(r))
	}
	*s = SQL(raw)
	return nil
}

// Date is what orders a definition among those of other clusters: vnode.Date.
type Date struct {
	Stamp hlc.Stamp
	Piped bool `json:",omitzero"`
}

// Moment gives the times in a statement one meaning for all vgroups, however late.
type Moment struct {
	Now  int64 // nanoseconds since 1970
	Zone string
}

// what names the kind of a definition in SHOW TRANSACTIONS.
func (d *Definition) what() string {
	switch {
	case len(d.Align) > 0:
		return "align super tables after recovery"
	case d.Table == "":
		return "alter KEEP"
	case len(d.Unite) > 0:
		return "take super table from a pipe"
	case d.Drop:
		return "drop super table"
	case d.InTrash:
		return "undrop or purge"
	case d.Alter:
		return "alter super table"
	case d.Delete != Moment{}:
		return "delete rows"
	}
	return "create super table"
}

// RefusedDefinition is why a definition has ended without effect: whoever waits for it
// may look after it has gone.
type RefusedDefinition struct {
	Number uint64
	Err    *Error
}

// The bounds of what the View carries of definitions.
const (
	maxDefinitions     = 1024
	maxDefinitionBytes = 4 << 20 // of all texts
	keptRefusals       = 64
)

// Order is what a vgroup is told of a definition.
type Order struct {
	Number uint64
	// Floor is the lowest number that is unfinished: what is below has ended, and
	// may be forgotten.
	Floor uint64
	// Lenient: a super table that is there already, or gone, will do. Only the first
	// vgroup may refuse.
	Lenient bool
	Text    SQL
	Grace   Grace      `json:",omitzero"`
	Moment  Moment     `json:",omitzero"`
	Unite   []byte     `json:",omitempty"`
	Date    Date       `json:",omitzero"`
	Align   []id.Group `json:",omitempty"`
}

func (c Define) apply(v *View, now time.Time) Result {
	db, ok := v.Database(c.Database)
	if !ok {
		return refuse(CodeNoDatabase, "Database not exist: %s", c.Database)
	}
	if db.Grown { // its gateway may have counted the old vgroups
		c.First = Shard(c.Table, len(db.Groups))
	}
	if c.First < 0 || c.First >= len(db.Groups) {
		return refuse(CodeParameter, "Invalid parameters: database %s has no vgroup %d", c.Database, c.First)
	}
	size := len(c.Text) + len(c.Unite)
	for i := len(v.Definitions) - 1; i >= 0; i-- {
		d := v.Definitions[i]
		if size += len(d.Text) + len(d.Unite); d.Database != c.Database || d.Table != c.Table {
			continue
		}
		// A second DELETE has another moment: it also takes what was written since the first.
		if d.Drop == c.Drop && d.InTrash == c.InTrash && d.Alter == c.Alter && d.Delete == c.Delete && bytes.Equal(d.Unite, c.Unite) && (c.Lenient || d.Text == c.Text) {
			return Result{Number: d.Number} // said again while it is under way: wait for that
		}
		break
	}
	if len(v.Definitions) >= maxDefinitions || size > maxDefinitionBytes {
		return refuse(CodeConflict, "Conflict transaction not completed: %d statements about super tables wait for vgroups without a master, see SHOW TRANSACTIONS", len(v.Definitions))
	}
	if c.KeepMinutes != 0 {
		if err := v.alterKeep(c.Database, c.KeepMinutes); err != nil {
			return refuseWith(err)
		}
	}
	date := Date{hlc.At(now), v.Piped(c.Database)}
	v.LastDefinition++
	v.Definitions = append(v.Definitions, Definition{
		Number: v.LastDefinition, Database: c.Database, Table: c.Table, Drop: c.Drop, Lenient: c.Lenient, Text: c.Text, First: c.First, Created: now,
		Grace: c.Grace, InTrash: c.InTrash, Alter: c.Alter, Delete: c.Delete, Unite: c.Unite, Date: date,
	})
	return Result{Number: v.LastDefinition}
}

func (c EndDefinition) apply(v *View, now time.Time) Result {
	i := slices.IndexFunc(v.Definitions, func(d Definition) bool { return d.Number == c.Number })
	if i < 0 {
		return Result{} // said twice
	}
	d := v.Definitions[i]
	v.Definitions = slices.Delete(v.Definitions, i, i+1)
	if d.Drop && c.Refusal == nil { // nobody has a right on another table that gets the name
		ForgetTables{Database: d.Database, Tables: []string{d.Table}, Grace: d.Grace}.apply(v, now)
	}
	if c.Refusal != nil {
		v.Refused = append(v.Refused, RefusedDefinition{c.Number, c.Refusal})
		v.Refused = slices.Delete(v.Refused, 0, max(0, len(v.Refused)-keptRefusals))
	}
	return Result{}
}

// definition finds out what became of a definition: it is unfinished, was refused,
// or has been carried out.
func (v *View) definition(number uint64) (unfinished bool, refusal *Error) {
	unfinished = slices.ContainsFunc(v.Definitions, func(d Definition) bool { return d.Number == number })
	for _, r := range v.Refused {
		if r.Number == number {
			refusal = r.Err
		}
	}
	return unfinished, refusal
}

// Step is a definition at one vgroup.
type Step struct {
	Number uint64
	Group  id.Group
}

// definitions carries on what is unfinished.
func (p *planner) definitions() {
	busy := map[[2]string]bool{}
	aligning := map[string]bool{}
	for _, d := range p.v.Definitions {
		aligning[d.Database] = aligning[d.Database] || len(d.Align) > 0
	}
	for _, d := range p.v.Definitions {
		switch name := [2]string{d.Database, d.Table}; {
		case len(d.Align) > 0:
			p.align(d)
		case aligning[d.Database]:
			p.defining(d, 0, "the vgroups are aligning their super tables after tnode recover")
		case busy[name]:
			p.defining(d, 0, "an earlier statement about the table is not finished")
		default:
			busy[name] = true
			p.define(d)
		}
	}
}

// define takes the next steps of one definition.
func (p *planner) define(d Definition) {
	db, _ := p.v.Database(d.Database)
	if db.Split.Phase == Sealed {
		p.defining(d, 0, "the database is switching to new vgroups")
		return
	}
	first := db.Groups[d.First]
	refusal, done := p.f.Defined[Step{d.Number, first}]
	switch {
	case !done && d.Delete == (Moment{}): // a DELETE that waited would take what the others acknowledge meanwhile
		p.order(d, first, true)
		return
	case refusal != nil:
		p.do(Decide{EndDefinition{Number: d.Number, Refusal: refusal}})
		return
	}
	for _, g := range db.Groups {
		if _, done := p.f.Defined[Step{d.Number, g}]; !done {
			p.order(d, g, false)
			first = 0
		}
	}
	if first != 0 {
		p.do(Decide{EndDefinition{Number: d.Number}})
	}
}

// order has one vgroup carry a definition out, if it has a master.
func (p *planner) order(d Definition, n id.Group, first bool) {
	g, _ := p.v.Group(n)
	if _, _, led := p.f.leader(p.now, p.v, g); !led {
		p.defining(d, n, "vgroup %d has no master; it goes on by itself once there is one", n)
		return
	}
	p.defining(d, n, "")
	p.do(Spread{Group: n, Order: Order{
		Number: d.Number, Floor: p.v.Definitions[0].Number, Lenient: d.Lenient || !first, Text: d.Text, Grace: d.Grace, Moment: d.Delete,
		Unite: d.Unite, Date: d.Date, Align: d.Align,
	}})
}

func (p *planner) defining(d Definition, g id.Group, waiting string, args ...any) {
	p.task(Group{ID: g}, d.what(), waiting, args...)
	t := &p.tasks[len(p.tasks)-1]
	t.Database, t.Table, t.Since = d.Database, d.Table, d.Created
}

// defineWait is how long a statement about a super table waits for vgroups without a
// master: longer than an election.
const defineWait = 5 * time.Second

// define answers when every vgroup has carried a definition out, or says that it goes
// on by itself. A repetition, at any master, waits for the same definition.
func (s *Master) define(ctx context.Context, request Request, c Define) (Result, error) {
	result, err := s.propose(ctx, request, c)
	if err != nil || result.Err != nil {
		return result, err
	}
	waiting, cancel := context.WithTimeout(ctx, defineWait)
	defer cancel()
	for range s.changes(waiting) {
		if err := s.leadsOn(); err != nil {
			return Result{}, err
		}
		unfinished, refusal := s.mnode.View().definition(result.Number)
		if !unfinished {
			return Result{Number: result.Number, Err: refusal}, nil
		}
	}
	if ctx.Err() != nil {
		return Result{}, fmt.Errorf("define super table %s: %w", c.Table, ctx.Err())
	}
	return result, fail(CodeConflict, "Conflict transaction not completed: the statement about %s is accepted and goes on by itself%s; see SHOW TRANSACTIONS",
		strings.TrimSuffix(c.Database+"."+c.Table, "."), s.hindrance(c))
}

// hindrance says what a definition waits for, if it is known.
func (s *Master) hindrance(c Define) string {
	for _, t := range s.Tasks() {
		if t.Database == c.Database && t.Table == c.Table && t.Waiting != "" {
			return ": " + t.Waiting
		}
	}
	return ""
}

// defined records that a vgroup has carried out or refused a definition.
func (s *Master) defined(step Step, refusal *Error) {
	s.updateFacts(func(f *Facts) { f.Defined[step] = refusal })
}
