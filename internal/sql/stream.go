package sql

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file parses and prints the statements about streams, which other packages call rollups. The
// parser refuses the options and clauses of TDengine's streams that a rollup cannot honor.

const (
	// MaxStreamName limits the name of a stream, in bytes.
	MaxStreamName = 64
	// MaxStreamBytes limits a CREATE STREAM, which the metadata stores.
	MaxStreamBytes = 8 << 10
)

// CreateStream is CREATE STREAM name [option]... INTO target [SUBTABLE(...)] AS query.
type CreateStream struct {
	Name        string
	IfNotExists bool
	MaxDelay    time.Duration // how often an open window is computed; zero for WINDOW_CLOSE

	Owner string // empty means the session's account
	Zone  string // empty means the session's time zone

	Target   TableName // without a Name for db.*; the same then holds for the table of Query
	Subtable *Subtable // nil without SUBTABLE
	// Query reads one table, and has PARTITION BY tbname and a plain INTERVAL. Its first item is _wstart.
	Query *Select
}

// IsWildcard reports whether t is db.*, which in a stream stands for all super tables of the database.
func (t TableName) IsWildcard() bool { return t.Database != "" && t.Name == "" }

// Overlaps reports whether two qualified names of streams can mean the same super table.
func (t TableName) Overlaps(o TableName) bool {
	return t.Database == o.Database && (t.Name == o.Name || t.IsWildcard() || o.IsWildcard())
}

// Subtable is SUBTABLE(CONCAT(Prefix, tbname, Suffix)).
type Subtable struct{ Prefix, Suffix string }

// DropStream is DROP STREAM [IF EXISTS] name.
type DropStream struct {
	Name     string
	IfExists bool
}

// createStream parses the rest of CREATE STREAM.
func (p *parser) createStream() *CreateStream {
	if len(p.src) > MaxStreamBytes {
		p.fail(errorf(errcode.TooLong, "SQL statement too long: CREATE STREAM has %d bytes, at most %d", len(p.src), MaxStreamBytes))
	}
	s := &CreateStream{IfNotExists: p.accept("if", "not", "exists")}
	s.Name = p.ident(MaxStreamName)
	for p.streamOption(s) {
	}
	p.expect("into")
	p.wildcards = true
	s.Target = p.tableName()
	if p.isSymbol("(") || p.is("tags") {
		p.refuseInStream("a list of columns or TAGS", "name the columns with AS; the target has the tags of the source")
	}
	if p.accept("subtable") {
		s.Subtable = inParentheses(p, p.subtable)
	}
	p.expect("as")
	s.Query = p.query()
	if p.err == nil {
		p.check(checkStreamQuery(s.Query))
	}
	if p.err == nil && s.Target.IsWildcard() != s.Query.From.Table.IsWildcard() {
		p.refuseInStream("db.* on only one side", "write INTO history.* and FROM plant.*, or name both super tables")
	}
	return s
}

// UnsupportedInStream returns the error for a feature that a stream cannot have.
func UnsupportedInStream(feature, reason string) error {
	return UnsupportedUse(feature+" in a stream", reason)
}

func (p *parser) refuseInStream(feature, reason string) { p.fail(UnsupportedInStream(feature, reason)) }

// streamOption parses one option of CREATE STREAM, and reports whether there was one.
func (p *parser) streamOption(s *CreateStream) bool {
	const everyRowCounts = "existing, late and corrected rows always count; omit the option"
	requireValue := func(option string, want uint64) {
		if got := p.uint(1); got != want {
			p.refuseInStream(fmt.Sprint(option, " ", got), everyRowCounts)
		}
	}

	switch {
	case p.accept("trigger", "window_close"):
		s.MaxDelay = 0
	case p.accept("trigger", "max_delay"):
		s.MaxDelay = p.wholeSeconds("MAX_DELAY", "WINDOW_CLOSE")
	case p.accept("trigger"):
		p.refuseInStream("this TRIGGER", "use TRIGGER WINDOW_CLOSE, or TRIGGER MAX_DELAY 1s for results of open windows")
	case p.accept("fill_history"):
		requireValue("FILL_HISTORY", 1)
	case p.accept("ignore", "expired"):
		requireValue("IGNORE EXPIRED", 0)
	case p.accept("ignore", "update"):
		requireValue("IGNORE UPDATE", 0)
	case p.is("watermark"), p.is("delete_mark"):
		p.refuseInStream("WATERMARK or DELETE_MARK", everyRowCounts)
	case p.accept("owner"):
		s.Owner = p.userName()
	case p.accept("timezone"):
		s.Zone = p.stringLit()
	case p.accept("frozen", "before"): // ignored; backups may have it
		p.stringLit()
	default:
		return false
	}
	return p.err == nil
}

// subtable parses the argument of SUBTABLE.
func (p *parser) subtable() *Subtable {
	parts := []Expr{p.expr()}
	if c, ok := parts[0].(*Call); ok && c.Name == "concat" {
		parts = c.Args
	}
	s := &Subtable{}
	at := slices.IndexFunc(parts, isTableName)
	valid := at >= 0
	for i, e := range parts {
		l, ok := e.(*Literal)
		switch {
		case i == at:
		case !ok || l.Value.Type.Storage() != col.StoreBytes:
			valid = false
		case i < at:
			s.Prefix += l.Value.Text
		default:
			s.Suffix += l.Value.Text
		}
	}
	if !valid {
		p.refuseInStream("this SUBTABLE", "each table needs a name of its own; use CONCAT('prefix', tbname, 'suffix')")
	}
	p.check(extendedName.check(s.Prefix + "t" + s.Suffix))
	return s
}

func isTableName(e Expr) bool { return isRef(e, "tbname") }

func isRef(e Expr, name string) bool {
	r, ok := e.(*Ref)
	return ok && r.Name == name
}

// checkStreamQuery refuses a query whose windows cannot be computed one at a time, and one table at a time.
func checkStreamQuery(q *Select) error {
	w := q.Window
	switch {
	case len(q.Unions) > 0 || q.From == nil || q.From.Join != nil || q.From.Query != nil:
		return UnsupportedInStream("a join, subquery or UNION", "a stream reads one super table")
	case len(q.PartitionBy) != 1 || !isTableName(q.PartitionBy[0]) || len(q.GroupBy) > 0:
		return UnsupportedInStream("a partition other than PARTITION BY tbname",
			"each table is summarized on its own; group by tags when you query the target")
	case w == nil || w.Kind != WindowInterval || w.AutoOffset || q.Interp != nil:
		return UnsupportedInStream("a window other than INTERVAL with a fixed offset", "a late row would move the bounds of other windows")
	case !w.Sliding.IsZero() && w.Sliding != w.Width:
		return UnsupportedInStream("SLIDING", "windows must not overlap; apply SLIDING when you query the target")
	case w.Fill != FillNone:
		return UnsupportedInStream("FILL", "only windows with rows are stored; apply FILL when you query the target")
	case q.Having != nil:
		return UnsupportedInStream("HAVING", "every window with rows is stored; filter when you query the target")
	case q.Distinct || q.Tags || len(q.OrderBy) > 0 || q.Limit != nil || q.SLimit != nil:
		return UnsupportedInStream("DISTINCT, TAGS, ORDER BY or a limit", "every window of every table is stored")
	case len(q.Items) < 2 || !isRef(q.Items[0].Expr, "_wstart"):
		return UnsupportedInStream("this select list", "select _wstart first, which becomes the timestamp, and then the aggregates")
	}
	return nil
}

// String implements Statement.
func (s *CreateStream) String() string {
	text := "CREATE STREAM " + when(s.IfNotExists, "IF NOT EXISTS ") + quoteName(s.Name)
	text += when(s.MaxDelay != 0, fmt.Sprintf(" TRIGGER MAX_DELAY %ds", s.MaxDelay/time.Second))
	text += when(s.Owner != "", " OWNER "+quoteName(s.Owner))
	text += when(s.Zone != "", " TIMEZONE "+col.Quote(s.Zone))
	text += " INTO " + s.Target.String()
	if t := s.Subtable; t != nil {
		text += " SUBTABLE(CONCAT(" + col.Quote(t.Prefix) + ", tbname" + when(t.Suffix != "", ", "+col.Quote(t.Suffix)) + "))"
	}
	return text + " AS " + s.Query.String()
}

// Permissions implements Statement. A stream reads its target to find the results that have changed.
func (s *CreateStream) Permissions() []Permission {
	needs := append(s.Query.Permissions(), s.Target.onDatabase(RightWrite), Permission{Right: RightRead, On: s.Target})
	if s.Owner != "" {
		needs = append(needs, Permission{Right: RightAccount, User: s.Owner})
	}
	return needs
}

// String implements Statement.
func (s *DropStream) String() string {
	return "DROP STREAM " + when(s.IfExists, "IF EXISTS ") + quoteName(s.Name)
}

// Permissions implements Statement. The executor checks that the account owns the stream.
func (*DropStream) Permissions() []Permission { return nil }
