package sql

import (
	"fmt"
	"strings"
)

// InsertText is the INSERT of one row, which gives these columns these very values.
func InsertText(table TableName, columns []string, values []Value) string {
	names, constants := make([]string, len(columns)), make([]string, len(columns))
	for i, v := range values {
		if names[i], constants[i] = quoteName(columns[i]), v.SQL(); v.Type == TypeVarBinary {
			constants[i] = fmt.Sprintf(`'\x%x'`, v.Text)
		}
	}
	return fmt.Sprintf("INSERT INTO %s (%s) VALUES (%s)", table, strings.Join(names, ", "), strings.Join(constants, ", "))
}

func (s *CreateDnode) String() string {
	return "CREATE DNODE " + quoteString(s.EndPoint.String()) + printProof(s.Proof)
}

func printProof(proof string) string {
	if proof == "" {
		return ""
	}
	return " PROOF " + quoteString(proof)
}

func (s *DropDnode) String() string {
	out := fmt.Sprintf("DROP DNODE %d", s.ID)
	if s.ID == 0 {
		out = "DROP DNODE " + quoteString(s.EndPoint.String())
	}
	return out + when(s.Force, " FORCE") + when(s.Unsafe, " UNSAFE")
}

func (s *RestoreDnode) String() string {
	return fmt.Sprintf("RESTORE DNODE %d", s.ID) + printProof(s.Proof)
}

func (*AlterSecret) String() string { return "ALTER CLUSTER SECRET" }

func (*TrustClock) String() string { return "ALTER CLUSTER TRUST CLOCK" }

func (s *AlterArbitrator) String() string {
	return "ALTER CLUSTER ARBITRATOR " + quoteString(s.EndPoint.String())
}

func (s *CreateMnode) String() string { return fmt.Sprintf("CREATE MNODE ON DNODE %d", s.Dnode) }

func (s *DropMnode) String() string { return fmt.Sprintf("DROP MNODE ON DNODE %d", s.Dnode) }

func (s *CreateDatabase) String() string {
	return "CREATE DATABASE " + when(s.IfNotExists, "IF NOT EXISTS ") + quoteName(s.Name) + joinSettings(s.Given) +
		when(s.Unpiped, " REPLICATE 0") + when(s.Restored, " RESTORED")
}

func (s *AlterDatabase) String() string {
	return "ALTER DATABASE " + quoteName(s.Name) + joinSettings(s.Given)
}

func (s *DropDatabase) String() string {
	return "DROP DATABASE " + when(s.IfExists, "IF EXISTS ") + quoteName(s.Name)
}

func (s *Use) String() string { return "USE " + quoteName(s.Database) }

func (s *CreateTable) String() string {
	out := "CREATE TABLE "
	if len(s.Tags) > 0 {
		out = "CREATE STABLE "
	}
	out += when(s.IfNotExists, "IF NOT EXISTS ") + s.Table.String() + " (" + joinFunc(s.Columns, Column.String) + ")"
	if len(s.Tags) > 0 {
		out += " TAGS (" + joinFunc(s.Tags, Column.String) + ")"
	}
	return out
}

func (s *CreateChildTables) String() string {
	var b strings.Builder
	b.WriteString("CREATE TABLE")
	for _, t := range s.Tables {
		b.WriteString(when(t.IfNotExists, " IF NOT EXISTS") + " " + t.Table.String() + " " + t.Using.String())
	}
	return b.String()
}

// String is USING st (tag, ...) TAGS (v, ...).
func (u Using) String() string {
	out := "USING " + u.Table.String()
	if len(u.Tags) > 0 {
		out += " (" + joinNames(u.Tags) + ")"
	}
	return out + " TAGS (" + join(u.Values) + ")"
}

func (s *DropTable) String() string {
	tables := joinFunc(s.Tables, func(t DroppedTable) string { return when(t.IfExists, "IF EXISTS ") + t.Table.String() })
	return "DROP " + when(s.Stable, "S") + "TABLE " + tables
}

func (s *Describe) String() string { return "DESCRIBE " + s.Table.String() }

func (s *Show) String() string {
	var words string
	for _, k := range shows {
		if k.kind == s.Kind {
			words = strings.ToUpper(k.words)
		}
	}
	switch {
	case s.Kind == ShowDnodeVariables:
		return fmt.Sprintf("SHOW DNODE %d VARIABLES", s.Dnode)
	case s.Kind == ShowVnodes && s.Dnode != 0:
		return fmt.Sprintf("SHOW VNODES ON DNODE %d", s.Dnode)
	case !s.Last.IsZero():
		words += " LAST " + s.Last.String()
	case s.Kind == ShowCreateDatabase:
		return "SHOW " + words + " " + quoteName(s.Database)
	case s.Kind == ShowCreateTable || s.Kind == ShowCreateStable || s.Kind == ShowTags:
		return "SHOW " + words + " " + s.Table.String()
	case s.Database != "":
		words = quoteName(s.Database) + "." + words
	}
	if s.Like != "" {
		words += " LIKE " + quoteString(s.Like)
	}
	return "SHOW " + when(s.Normal, "NORMAL ") + when(s.Child, "CHILD ") + words
}

func (s *Select) String() string { return string(s.print(nil)) }

func (s *Select) print(b []byte) []byte {
	b = append(b, "SELECT "+when(s.Distinct, "DISTINCT ")+when(s.Tags, "TAGS ")...)
	for i, item := range s.Items {
		if i > 0 {
			b = append(b, ", "...)
		}
		b = item.Expr.print(b)
		if item.Alias != "" {
			b = append(b, " AS "+quoteName(item.Alias)...)
		}
	}
	if s.From != nil {
		b = s.From.print(append(b, " FROM "...))
	}
	if s.Where != nil {
		b = s.Where.print(append(b, " WHERE "...))
	}
	if len(s.PartitionBy) > 0 {
		b = printList(append(b, " PARTITION BY "...), s.PartitionBy)
	}
	if s.Window != nil {
		b = append(b, " "+s.Window.String()...)
	}
	if len(s.GroupBy) > 0 {
		b = printList(append(b, " GROUP BY "...), s.GroupBy)
	}
	if s.Having != nil {
		b = s.Having.print(append(b, " HAVING "...))
	}
	b = printOrder(b, s.OrderBy)
	if s.SLimit != nil {
		b = fmt.Appendf(b, " SLIMIT %d SOFFSET %d", s.SLimit.Count, s.SLimit.Offset)
	}
	if s.Limit != nil {
		b = fmt.Appendf(b, " LIMIT %d OFFSET %d", s.Limit.Count, s.Limit.Offset)
	}
	return b
}

func printOrder(b []byte, keys []Order) []byte {
	for i, o := range keys {
		b = append(b, [...]string{" ORDER BY ", ", "}[min(i, 1)]...)
		b = append(o.Expr.print(b), when(o.Desc, " DESC")+[...]string{"", " NULLS FIRST", " NULLS LAST"}[o.Nulls]...)
	}
	return b
}

// print appends the source as it stands after FROM.
func (s *Source) print(b []byte) []byte {
	if s.Query != nil {
		b = append(s.Query.print(append(b, '(')), ')')
	} else {
		b = append(b, s.Table.String()...)
	}
	if s.Alias != "" {
		b = append(b, " AS "+quoteName(s.Alias)...)
	}
	return b
}

// String is INTERVAL(...) SLIDING(...) FILL(...), as far as they were given.
func (w *Window) String() string {
	out := "INTERVAL(" + w.Width.String()
	if !w.Offset.IsZero() {
		out += ", " + w.Offset.String()
	}
	out += ")"
	if !w.Sliding.IsZero() {
		out += " SLIDING(" + w.Sliding.String() + ")"
	}
	switch w.Fill {
	case FillNone:
		return out
	case FillValue:
		return out + " FILL(VALUE, " + join(w.Values) + ")"
	}
	return out + " FILL(" + w.Fill.String() + ")"
}

// String is the mode as it stands in FILL.
func (f Fill) String() string {
	if int(f) >= len(fills) {
		return fmt.Sprintf("fill %d", uint8(f))
	}
	return strings.ToUpper(fills[f])
}

func when(is bool, s string) string {
	if is {
		return s
	}
	return ""
}

func joinSettings(list []Setting) string {
	var b strings.Builder
	for _, s := range list {
		b.WriteString(" " + s.String())
	}
	return b.String()
}

func joinNames(list []string) string { return joinFunc(list, quoteName) }

// joinFunc formats each element of list and separates the results with commas.
func joinFunc[T any](list []T, format func(T) string) string {
	parts := make([]string, len(list))
	for i, x := range list {
		parts[i] = format(x)
	}
	return strings.Join(parts, ", ")
}
