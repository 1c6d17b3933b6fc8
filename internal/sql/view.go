package sql

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file parses and prints the statements about views, and puts the queries of views into a query.
// A view is stored as it was written, because printing a query changes the names of its columns.

// Limits on views.
const (
	// MaxViewBytes limits the query of a view, which the metadata stores.
	MaxViewBytes = 8 << 10
	// maxViewDepth limits a chain of views in which each reads the next.
	maxViewDepth = 8
	// MaxExpandedViewBytes limits the queries of all views that a statement reads. Each use counts.
	MaxExpandedViewBytes = maxViewDepth * MaxViewBytes
)

// CreateView is CREATE [OR REPLACE] VIEW [db.]name [OWNER user] AS query.
type CreateView struct {
	View      TableName
	OrReplace bool
	Owner     string // empty means the session's account, or the owner of the replaced view
	Query     *Select
	Text      string // Query as it was written
}

// DropView is DROP VIEW [IF EXISTS] [db.]name.
type DropView struct {
	IfExists bool
	View     TableName
}

// createView parses the rest of CREATE [OR REPLACE] VIEW.
func (p *parser) createView(orReplace bool) *CreateView {
	if p.accept("if", "not", "exists") {
		p.fail(UnsupportedUse("CREATE VIEW IF NOT EXISTS", "use CREATE OR REPLACE VIEW"))
	}
	s := &CreateView{View: p.tableName(), OrReplace: orReplace}
	if p.isSymbol("(") {
		p.fail(UnsupportedUse("a list of columns in CREATE VIEW", "name the columns with AS"))
	}
	if p.accept("owner") {
		s.Owner = p.userName()
		p.stored = true // SHOW CREATE VIEW and backups state the owner
	}
	p.expect("as")

	start := p.tok.pos
	s.Query = p.query()
	if p.err != nil {
		return s
	}
	s.Text = p.src[start:p.last]
	switch {
	case len(s.Text) > MaxViewBytes:
		p.fail(errorf(errcode.TooLong, "SQL statement too long: the query of a view has %d bytes, at most %d: divide it into several views",
			len(s.Text), MaxViewBytes))
	case !utf8.ValidString(s.Text): // a backup could not hold it
		p.fail(errorf(errcode.Invalid, "Invalid parameters: the query of a view must be valid UTF-8"))
	}
	return s
}

// PortableText returns s.Text without the name of the view's database before its tables. So a copy of
// that database under another name has views that read the copy.
func (s *CreateView) PortableText(database string) string {
	p := newParser(s.Text)
	p.stored, p.tableStarts = true, []int{}
	p.query()

	var text strings.Builder
	copied := 0
	for _, start := range p.tableStarts {
		name := parser{lexer: lexer{src: s.Text, pos: start}}
		name.advance()
		if name.tableIdent() == database && name.acceptSymbol(".") {
			text.WriteString(s.Text[copied:start])
			copied = name.tok.pos
		}
	}
	return text.String() + s.Text[copied:]
}

// String implements Statement.
func (s *CreateView) String() string {
	return "CREATE " + when(s.OrReplace, "OR REPLACE ") + "VIEW " + s.View.String() +
		when(s.Owner != "", " OWNER "+quoteName(s.Owner)) + " AS " + s.Text
}

// Permissions implements Statement. It covers the query only after ExpandViews, which qualifies its tables.
func (s *CreateView) Permissions() []Permission {
	needs := append([]Permission{s.View.onDatabase(RightWrite)}, s.Query.Permissions()...)
	if s.Owner != "" {
		needs = append(needs, Permission{Right: RightAccount, User: s.Owner})
	}
	return needs
}

// String implements Statement.
func (s *DropView) String() string {
	return "DROP VIEW " + when(s.IfExists, "IF EXISTS ") + s.View.String()
}

// Permissions implements Statement. The executor checks that the account owns the view.
func (s *DropView) Permissions() []Permission { return []Permission{s.View.onDatabase(RightWrite)} }

// A ViewFinder returns the query of the view with a qualified name, or "" if the name is not that of a view.
type ViewFinder func(TableName) (text string, err error)

// ExpandViews sets Source.Query wherever s reads a view, and returns the bytes of SQL that this has added.
// database is that of the unqualified names in s. If s is the query of a view, within is its qualified name.
//
// The tables within a view become qualified, because they do not depend on the reader's session.
func (s *Select) ExpandViews(database string, within TableName, find ViewFinder) (addedBytes int, _ error) {
	x := &expansion{find: find}
	if within.Name != "" {
		x.path = []TableName{within}
	}
	if err := x.expand(s, database); err != nil || x.bytes == 0 {
		return 0, err
	}

	// A view counts like a subquery towards the limits that bound the depth of a plan.
	selects := 0
	s.Selects(func(q *Select) {
		if len(q.Unions) == 0 {
			selects++
		}
	})
	if selects > maxSelects || len(s.Tables()) > maxTables {
		return 0, errorf(errcode.Invalid, "Invalid parameters: with its views, the statement has more than %d SELECTs or %d tables",
			maxSelects, maxTables)
	}
	return x.bytes, nil
}

// expansion is the state of one call of ExpandViews.
type expansion struct {
	find  ViewFinder
	path  []TableName // the views that are being expanded, from the outermost
	bytes int
}

func (x *expansion) expand(s *Select, database string) error {
	var tables []*Source
	s.Selects(func(q *Select) {
		tables = append(tables, slices.DeleteFunc(q.From.Leaves(), func(from *Source) bool { return from.Query != nil })...)
	})

	for _, from := range tables {
		name := TableName{Database: cmp.Or(from.Table.Database, database), Name: from.Table.Name}
		if len(x.path) > 0 {
			from.Table = name
		}
		if slices.Contains(x.path, name) {
			return errorf(errcode.Invalid, "Invalid parameters: view %s would read itself, directly or through other views", name)
		}
		text, err := x.find(name)
		if err == nil && text != "" {
			from.Query, err = x.parse(name, text)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// parse returns the query of a view, with the views that it reads.
func (x *expansion) parse(view TableName, text string) (*Select, error) {
	x.bytes += len(text)
	switch {
	case len(x.path) == maxViewDepth:
		return nil, errorf(errcode.Invalid, "Invalid parameters: views are nested more than %d deep, from %s to %s",
			maxViewDepth, x.path[0], view)
	case x.bytes > MaxExpandedViewBytes:
		return nil, errorf(errcode.TooLong, "SQL statement too long: its views have more than %d KiB of SQL in all",
			MaxExpandedViewBytes>>10)
	}

	p := newParser(text)
	p.stored = true
	q := p.query()
	if p.finish(); p.err != nil {
		return nil, InView(p.err, view)
	}

	x.path = append(x.path, view)
	err := x.expand(q, view.Database)
	x.path = x.path[:len(x.path)-1]
	return q, err
}

// IsView reports whether s is a view. Its Query is then the view's.
func (s *Source) IsView() bool { return s.Query != nil && s.Table.Name != "" }

// InView adds the name of a view to an error in its query. The result has no position, because that would
// not refer to the client's statement.
func InView(err error, view TableName) error {
	if code := errcode.Of(err); code != 0 {
		return &Error{Code: code, Text: fmt.Sprintf("%s (in view %s)", err, view)}
	}
	return err
}
