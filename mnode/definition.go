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

// A Definition is a super table statement that every vgroup of its database must apply. It stays in
// the View until they have, so it takes effect in all vgroups or in none, even if hosts fail.
//
//	Define ──▶ its first vgroup ──rejects──▶ EndDefinition, with the error
//	                 │ applies it
//	                 ▼
//	           all other vgroups, as soon as each has a leader ──▶ EndDefinition
//
// The first vgroup is the one that would hold a plain table of that name, because only it can check
// that the name is free. Statements on the same table run in order; statements on different tables
// run concurrently.
//
// The mnode does not parse the statement text. The vgroups do.
type Definition struct {
	Number   uint64 // never reused; a vgroup applies each number once
	Database string
	Table    string
	Drop     bool
	Lenient  bool `json:",omitempty"` // IF NOT EXISTS, IF EXISTS
	Text     SQL
	First    int // index of the first vgroup in Database.Groups
	Created  time.Time
	Grace    Grace  `json:",omitzero"`  // of a drop or a shorter KEEP
	InTrash  bool   `json:",omitempty"` // UNDROP or PURGE
	Alter    bool   `json:",omitempty"`
	Delete   Moment `json:",omitzero"`       // zero unless the statement is a DELETE
	Merge    []byte `json:"Unite,omitempty"` // replaces Text: another cluster's version of the table, to merge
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

// Date orders a definition relative to those of other clusters. It mirrors vnode.Date.
type Date struct {
	HLCTime hlc.Timestamp `json:"Stamp"`
	Piped   bool          `json:",omitzero"`
}

// Moment fixes the current time and time zone of a statement, so that all vgroups evaluate it
// identically whenever they apply it.
type Moment struct {
	Now  int64 // nanoseconds since 1970
	Zone string
}

// definitionTaskName returns the name of the definition's kind for SHOW TRANSACTIONS.
func definitionTaskName(d Definition) string {
	switch {
	case len(d.Align) > 0:
		return "align super tables after recovery"
	case d.Table == "":
		return "alter KEEP"
	case len(d.Merge) > 0:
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

// RefusedDefinition records why a definition was rejected, so that a waiting caller can read the
// error after the definition has been removed.
type RefusedDefinition struct {
	Number uint64
	Err    *Error
}

// Limits on the definitions in a View.
const (
	maxDefinitions        = 1024
	maxDefinitionBytes    = 4 << 20 // of all texts
	maxRefusedDefinitions = 64
)

// A DefinitionRequest is the part of a Definition that is sent to a vgroup.
type DefinitionRequest struct {
	Number uint64
	// Floor is the lowest unfinished number. A vgroup may discard its records of lower numbers.
	Floor uint64
	// Lenient tolerates a super table that already exists or is already gone. It is always set
	// except for the first vgroup.
	Lenient bool
	Text    SQL
	Grace   Grace      `json:",omitzero"`
	Moment  Moment     `json:",omitzero"`
	Merge   []byte     `json:"Unite,omitempty"`
	Date    Date       `json:",omitzero"`
	Align   []id.Group `json:",omitempty"`
}

func (c Define) apply(v *View, now time.Time) Result {
	db, ok := v.Database(c.Database)
	if !ok {
		return reject(CodeNoDatabase, "Database not exist: %s", c.Database)
	}
	if db.Grown { // the gateway may have used the vgroup count from before a split
		c.First = Shard(c.Table, len(db.Groups))
	}
	if c.First < 0 || c.First >= len(db.Groups) {
		return reject(CodeParameter, "Invalid parameters: database %s has no vgroup %d", c.Database, c.First)
	}
	size := len(c.Text) + len(c.Merge)
	for i := len(v.Definitions) - 1; i >= 0; i-- {
		d := v.Definitions[i]
		if size += len(d.Text) + len(d.Merge); d.Database != c.Database || d.Table != c.Table {
			continue
		}
		// A second DELETE has a different Moment and is no duplicate: it also deletes newer rows.
		if d.Drop == c.Drop && d.InTrash == c.InTrash && d.Alter == c.Alter && d.Delete == c.Delete && bytes.Equal(d.Merge, c.Merge) && (c.Lenient || d.Text == c.Text) {
			return Result{Number: d.Number} // duplicate of a pending statement: wait for that one
		}
		break
	}
	if len(v.Definitions) >= maxDefinitions || size > maxDefinitionBytes {
		return reject(CodeConflict, "Conflict transaction not completed: %d super table statements are waiting for vgroups without a master, see SHOW TRANSACTIONS", len(v.Definitions))
	}
	if c.KeepMinutes != 0 {
		if err := alterKeep(v, c.Database, c.KeepMinutes); err != nil {
			return rejectWith(err)
		}
	}
	date := Date{hlc.At(now), v.Piped(c.Database)}
	v.LastDefinition++
	v.Definitions = append(v.Definitions, Definition{
		Number: v.LastDefinition, Database: c.Database, Table: c.Table, Drop: c.Drop, Lenient: c.Lenient, Text: c.Text, First: c.First, Created: now,
		Grace: c.Grace, InTrash: c.InTrash, Alter: c.Alter, Delete: c.Delete, Merge: c.Merge, Date: date,
	})
	return Result{Number: v.LastDefinition}
}

func (c EndDefinition) apply(v *View, now time.Time) Result {
	i := slices.IndexFunc(v.Definitions, func(d Definition) bool { return d.Number == c.Number })
	if i < 0 {
		return Result{} // duplicate command
	}
	d := v.Definitions[i]
	v.Definitions = slices.Delete(v.Definitions, i, i+1)
	if d.Drop && c.Refusal == nil { // grants must not carry over to a new table of the same name
		ForgetTables{Database: d.Database, Tables: []string{d.Table}, Grace: d.Grace}.apply(v, now)
	}
	if c.Refusal != nil {
		v.Refused = append(v.Refused, RefusedDefinition{c.Number, c.Refusal})
		v.Refused = slices.Delete(v.Refused, 0, max(0, len(v.Refused)-maxRefusedDefinitions))
	}
	return Result{}
}

// definitionState returns the state of a definition. If it is neither unfinished nor among the recent
// rejections, it counts as applied.
func (v *View) definitionState(number uint64) (unfinished bool, refusal *Error) {
	unfinished = slices.ContainsFunc(v.Definitions, func(d Definition) bool { return d.Number == number })
	for _, r := range v.Refused {
		if r.Number == number {
			refusal = r.Err
		}
	}
	return unfinished, refusal
}

// A DefinitionStep identifies the execution of one definition on one vgroup.
type DefinitionStep struct {
	Number uint64
	Group  id.Group
}

// definitions plans the next steps of all unfinished definitions.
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
			p.addDefinitionTask(d, 0, "the vgroups are aligning their super tables after tnode recover")
		case busy[name]:
			p.addDefinitionTask(d, 0, "an earlier statement on the table is still in progress")
		default:
			busy[name] = true
			p.define(d)
		}
	}
}

// define plans the next steps of one definition.
func (p *planner) define(d Definition) {
	db, _ := p.v.Database(d.Database)
	if db.Split.Phase == Sealed {
		p.addDefinitionTask(d, 0, "the database is switching to new vgroups")
		return
	}
	first := db.Groups[d.First]
	refusal, done := p.f.Defined[DefinitionStep{d.Number, first}]
	switch {
	case !done && d.Delete == (Moment{}): // a delayed DELETE would remove rows that other vgroups accept meanwhile
		p.sendDefinition(d, first, true)
		return
	case refusal != nil:
		p.addAction(Propose{EndDefinition{Number: d.Number, Refusal: refusal}})
		return
	}
	for _, g := range db.Groups {
		if _, done := p.f.Defined[DefinitionStep{d.Number, g}]; !done {
			p.sendDefinition(d, g, false)
			first = 0
		}
	}
	if first != 0 {
		p.addAction(Propose{EndDefinition{Number: d.Number}})
	}
}

// sendDefinition sends d to vgroup n if that has a leader.
func (p *planner) sendDefinition(d Definition, n id.Group, first bool) {
	g, _ := p.v.Group(n)
	if _, _, led := p.f.leader(p.now, p.v, g); !led {
		p.addDefinitionTask(d, n, "vgroup %d has no master; the statement resumes automatically once it has one", n)
		return
	}
	p.addDefinitionTask(d, n, "")
	p.addAction(ApplyDefinition{Group: n, Order: DefinitionRequest{
		Number: d.Number, Floor: p.v.Definitions[0].Number, Lenient: d.Lenient || !first, Text: d.Text, Grace: d.Grace, Moment: d.Delete,
		Merge: d.Merge, Date: d.Date, Align: d.Align,
	}})
}

// addDefinitionTask adds the task for definition d.
func (p *planner) addDefinitionTask(d Definition, g id.Group, waiting string, args ...any) {
	p.addTask(Group{ID: g}, definitionTaskName(d), waiting, args...)
	t := &p.tasks[len(p.tasks)-1]
	t.Database, t.Table, t.Since = d.Database, d.Table, d.Created
}

// defineTimeout is how long a super table statement waits for vgroups without a leader. It outlasts an
// election.
const defineTimeout = 5 * time.Second

// define proposes c and waits until every vgroup has applied it. After defineTimeout it returns an
// error, and the definition continues in the background. A retry on any master waits for the same
// definition.
func (s *Master) define(ctx context.Context, request Request, c Define) (Result, error) {
	result, err := s.propose(ctx, request, c)
	if err != nil || result.Err != nil {
		return result, err
	}
	waiting, cancel := context.WithTimeout(ctx, defineTimeout)
	defer cancel()
	for range s.changes(waiting) {
		if err := s.checkLeaderAfterPropose(); err != nil {
			return Result{}, err
		}
		unfinished, refusal := s.mnode.View().definitionState(result.Number)
		if !unfinished {
			return Result{Number: result.Number, Err: refusal}, nil
		}
	}
	if ctx.Err() != nil {
		return Result{}, fmt.Errorf("define super table %s: %w", c.Table, ctx.Err())
	}
	return result, fail(CodeConflict, "Conflict transaction not completed: the statement on %s was accepted and continues in the background%s; see SHOW TRANSACTIONS",
		strings.TrimSuffix(c.Database+"."+c.Table, "."), s.defineWaitReason(c))
}

// defineWaitReason returns a message suffix with the reason c is blocked, or "" if unknown.
func (s *Master) defineWaitReason(c Define) string {
	for _, t := range s.Tasks() {
		if t.Database == c.Database && t.Table == c.Table && t.Waiting != "" {
			return ": " + t.Waiting
		}
	}
	return ""
}

// recordDefinitionStep records that a vgroup has applied or rejected a definition.
func (s *Master) recordDefinitionStep(step DefinitionStep, refusal *Error) {
	s.updateFacts(func(f *Facts) { f.Defined[step] = refusal })
}
