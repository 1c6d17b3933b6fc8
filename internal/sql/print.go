package sql

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file prints expressions, values and most statements of ast.go as SQL. The output is
// canonical and parses to an equal tree. Parentheses and backquotes are added only where the parser
// needs them, so the levels in ops must match the grammar in expr.go.

// ops holds the text and precedence of each operator. A higher level binds more tightly.
var ops = [...]struct {
	text  string
	level int
}{
	OpOr: {" OR ", 1}, OpAnd: {" AND ", 2}, OpNot: {"NOT ", 3},
	OpEq: {" = ", 4}, OpNe: {" <> ", 4}, OpLt: {" < ", 4}, OpLe: {" <= ", 4}, OpGt: {" > ", 4}, OpGe: {" >= ", 4},
	OpLike: {" LIKE ", 4}, OpNotLike: {" NOT LIKE ", 4}, OpMatch: {" MATCH ", 4}, OpNotMatch: {" NMATCH ", 4},
	OpContains: {" CONTAINS ", 4}, OpBitAnd: {" & ", 5}, OpBitOr: {" | ", 5},
	OpAdd: {" + ", 6}, OpSub: {" - ", 6}, OpMul: {" * ", 7}, OpDiv: {" / ", 7}, OpMod: {" % ", 7},
	OpNeg: {"-", 8}, OpKey: {"->", 8},
}

const (
	comparisonLevel = 4
	bitwiseLevel    = 5
	atomLevel       = 9
)

// String returns the operator's SQL text, without surrounding spaces.
func (o Op) String() string {
	if int(o) >= len(ops) || o == 0 {
		return fmt.Sprintf("operator %d", uint8(o))
	}
	return strings.TrimSpace(ops[o].text)
}

// level returns the precedence of the outermost operator of e.
func level(e Expr) int {
	switch e := e.(type) {
	case *Binary:
		return ops[e.Op].level
	case *Unary:
		return ops[e.Op].level
	case *Between, *In, *IsNull:
		return comparisonLevel
	}
	return atomLevel
}

// Brief returns the text of e, truncated for use in an error message.
func Brief(e Expr) string { return clip(e.String()) }

// String implements Expr.
func (r *Ref) String() string { return string(r.print(nil)) }

// String implements Expr.
func (s *Star) String() string { return string(s.print(nil)) }

// String implements Expr.
func (l *Literal) String() string { return string(l.print(nil)) }

// String implements Expr.
func (d Duration) String() string { return string(d.print(nil)) }

// String implements Expr.
func (c *Call) String() string { return string(c.print(nil)) }

// String implements Expr.
func (x *Binary) String() string { return string(x.print(nil)) }

// String implements Expr.
func (u *Unary) String() string { return string(u.print(nil)) }

// String implements Expr.
func (x *Between) String() string { return string(x.print(nil)) }

// String implements Expr.
func (i *In) String() string { return string(i.print(nil)) }

// String implements Expr.
func (i *IsNull) String() string { return string(i.print(nil)) }

// String implements Expr.
func (c *Case) String() string { return string(c.print(nil)) }

// appendOperand appends the operand e to b, in parentheses if its precedence is below minLevel.
func appendOperand(b []byte, e Expr, minLevel int) []byte {
	if level(e) >= minLevel {
		return e.print(b)
	}
	return append(e.print(append(b, '(')), ')')
}

func (r *Ref) print(b []byte) []byte {
	return append(appendQualifiers(b, r.Database, r.Table), quoteOperand(r.Name)...)
}

func (s *Star) print(b []byte) []byte {
	return append(appendQualifiers(b, s.Database, s.Table), '*')
}

// appendQualifiers appends each name that is not empty, with a dot.
func appendQualifiers(b []byte, names ...string) []byte {
	for _, name := range names {
		if name != "" {
			b = append(b, quoteOperand(name)+"."...)
		}
	}
	return b
}

func (l *Literal) print(b []byte) []byte {
	if l.written != "" {
		return append(b, l.written...)
	}
	return append(b, l.Value.SQL()...)
}

func (d Duration) print(b []byte) []byte {
	if d.Unit == UnitClock {
		return fmt.Appendf(b, "'%02d:%02d'", d.N/60, d.N%60)
	}
	b = strconv.AppendInt(b, d.N, 10)
	if d.Unit == UnitTicks {
		return b
	}
	return append(b, d.Unit)
}

func (c *Case) print(b []byte) []byte {
	b = append(b, "CASE"...)
	if c.Operand != nil {
		b = c.Operand.print(append(b, ' '))
	}
	for _, w := range c.Whens {
		b = w.Cond.print(append(b, " WHEN "...))
		b = w.Result.print(append(b, " THEN "...))
	}
	if c.Else != nil {
		b = c.Else.print(append(b, " ELSE "...))
	}
	return append(b, " END"...)
}

func (c *Call) print(b []byte) []byte {
	b = append(append(b, c.Name...), '(')
	if c.Name == "position" && len(c.Args) == 2 {
		b = c.Args[1].print(append(appendOperand(b, c.Args[0], bitwiseLevel), " IN "...))
	} else {
		b = printList(b, c.Args)
	}
	if c.Type.Type != col.TypeNull {
		b = append(b, " AS "+c.Type.Declaration()...)
	}
	return append(b, ')')
}

func (x *Binary) print(b []byte) []byte {
	op := ops[x.Op]
	left := op.level
	if left == comparisonLevel {
		left++ // comparisons do not chain
	}
	return appendOperand(append(appendOperand(b, x.X, left), op.text...), x.Y, op.level+1)
}

func (u *Unary) print(b []byte) []byte {
	if u.Op == OpNot {
		return appendOperand(append(b, "NOT "...), u.X, ops[OpNot].level)
	}
	b = append(b, '-')
	if x, ok := u.X.(*Unary); ok && x.Op == OpNeg {
		return x.print(append(b, ' ')) // parentheses would count against maxNesting
	}
	if l, ok := u.X.(*Literal); ok && l.Value.Type.Numeric() {
		return append(l.print(append(b, '(')), ')') // otherwise the sign would parse as part of the number
	}
	return appendOperand(b, u.X, atomLevel)
}

func (x *Between) print(b []byte) []byte {
	b = append(appendOperand(b, x.X, bitwiseLevel), when(x.Not, " NOT")+" BETWEEN "...)
	return appendOperand(append(appendOperand(b, x.Low, bitwiseLevel), " AND "...), x.High, bitwiseLevel)
}

func (i *In) print(b []byte) []byte {
	b = append(appendOperand(b, i.X, bitwiseLevel), when(i.Not, " NOT")+" IN ("...)
	return append(printList(b, i.List), ')')
}

func (i *IsNull) print(b []byte) []byte {
	return append(appendOperand(b, i.X, bitwiseLevel), " IS"+when(i.Not, " NOT")+" NULL"...)
}

// printList appends the expressions to b, separated by commas.
func printList(b []byte, list []Expr) []byte {
	for i, e := range list {
		if i > 0 {
			b = append(b, ", "...)
		}
		b = e.print(b)
	}
	return b
}

func joinExprs(list []Expr) string { return string(printList(nil, list)) }

// quoteName returns name as an SQL identifier. It adds backquotes if the unquoted name would be
// converted to lower case or would not parse as an identifier.
func quoteName(name string) string {
	plain := name != "" && classes[name[0]] == classLetter && !isReserved(name)
	for i := 0; plain && i < len(name); i++ {
		c := name[i]
		plain = classes[c]&(classLetter|classDigit) != 0 && (c < 'A' || c > 'Z')
	}
	if plain {
		return name
	}
	return "`" + name + "`"
}

// quoteOperand is like quoteName for a name in an expression. It also quotes the unreserved
// keywords that can precede an expression.
func quoteOperand(name string) string {
	if isModifier(name) {
		return "`" + name + "`"
	}
	return quoteName(name)
}

// String returns the name in SQL syntax.
func (t TableName) String() string {
	if t.IsWildcard() {
		return quoteName(t.Database) + ".*"
	}
	if t.Database != "" {
		return quoteName(t.Database) + "." + quoteName(t.Name)
	}
	return quoteName(t.Name)
}

// Declare returns the name and type of c in CREATE TABLE syntax.
func Declare(c col.Column) string { return quoteName(c.Name) + " " + c.Declaration() }

// InsertText returns an INSERT statement for one row that sets columns to exactly these values.
func InsertText(table TableName, columns []string, values []col.Value) string {
	names, constants := make([]string, len(columns)), make([]string, len(columns))
	for i, v := range values {
		names[i], constants[i] = quoteName(columns[i]), v.SQL()
		if v.Type.Binary() {
			constants[i] = fmt.Sprintf(`'\x%x'`, v.Text)
		}
	}
	return fmt.Sprintf("INSERT INTO %s (%s) VALUES (%s)", table, strings.Join(names, ", "), strings.Join(constants, ", "))
}

// String implements Statement.
func (s *CreateDnode) String() string {
	return "CREATE DNODE " + col.Quote(s.EndPoint.String()) + printProof(s.Proof)
}

func printProof(proof string) string {
	if proof == "" {
		return ""
	}
	return " PROOF " + col.Quote(proof)
}

// String implements Statement.
func (s *DropDnode) String() string {
	out := fmt.Sprintf("DROP DNODE %d", s.ID)
	if s.ID == 0 {
		out = "DROP DNODE " + col.Quote(s.EndPoint.String())
	}
	return out + when(s.Force, " FORCE") + when(s.Unsafe, " UNSAFE")
}

// String implements Statement.
func (s *RestoreDnode) String() string {
	return fmt.Sprintf("RESTORE DNODE %d", s.ID) + printProof(s.Proof)
}

// String implements Statement.
func (*AlterSecret) String() string { return "ALTER CLUSTER SECRET" }

// String implements Statement.
func (s *TrustArbitrator) String() string {
	return "ALTER CLUSTER TRUST ARBITRATOR " + col.Quote(s.Fingerprint)
}

// String implements Statement.
func (*TrustClock) String() string { return "ALTER CLUSTER TRUST CLOCK" }

// String implements Statement.
func (*CompareReplicas) String() string { return "ALTER CLUSTER COMPARE REPLICAS" }

// String implements Statement.
func (s *AlterClusterName) String() string { return "ALTER CLUSTER NAME " + col.Quote(s.Name) }

// String implements Statement.
func (*DrillPassed) String() string { return "ALTER CLUSTER DRILL PASSED" }

// String implements Statement.
func (s *CreateMnode) String() string { return fmt.Sprintf("CREATE MNODE ON DNODE %d", s.Dnode) }

// String implements Statement.
func (s *DropMnode) String() string { return fmt.Sprintf("DROP MNODE ON DNODE %d", s.Dnode) }

// String implements Statement.
func (s *CreateDatabase) String() string {
	return "CREATE DATABASE " + when(s.IfNotExists, "IF NOT EXISTS ") + quoteName(s.Name) + joinSettings(s.Given) + s.Clauses()
}

// Clauses formats the clauses that follow the list of options, each with a leading space.
func (s *CreateDatabase) Clauses() string {
	return when(s.DegradeAfter != 0, " DEGRADE "+FormatDegrade(s.DegradeAfter)) + when(s.ReadOnly, " READONLY 1") +
		when(s.MaxSilence != 0, " MAX_SILENCE "+FormatDegrade(s.MaxSilence)) +
		when(s.MaxBackfill != 0, " MAX_BACKFILL "+FormatDegrade(s.MaxBackfill)) +
		when(s.DefaultPolicy != "", " DEFAULT_POLICY "+col.Quote(s.DefaultPolicy)) +
		when(s.NoReplicate, " REPLICATE 0") + s.Changes.String() + when(s.Restored, " RESTORED")
}

// String implements Statement.
func (s *AlterDatabase) String() string {
	return "ALTER DATABASE " + quoteName(s.Name) + joinSettings(s.Given)
}

// String implements Statement.
func (s *DropDatabase) String() string {
	return "DROP DATABASE " + when(s.IfExists, "IF EXISTS ") + quoteName(s.Name) + when(s.Purge, " PURGE")
}

// String implements Statement.
func (s *Use) String() string { return "USE " + quoteName(s.Database) }

// String implements Statement.
func (s *CreateTable) String() string {
	out := "CREATE TABLE "
	if len(s.Tags) > 0 {
		out = "CREATE STABLE "
	}
	out += when(s.IfNotExists, "IF NOT EXISTS ") + s.Table.String() + " (" + joinFunc(s.Columns, Declare) + ")"
	if len(s.Tags) > 0 {
		out += " TAGS (" + joinFunc(s.Tags, Declare) + ")"
	}
	return out + TTLClause(s.TTLDays)
}

// String implements Statement.
func (s *CreateChildTables) String() string {
	var b strings.Builder
	b.WriteString("CREATE TABLE")
	for _, t := range s.Tables {
		b.WriteString(when(t.IfNotExists, " IF NOT EXISTS") + " " + t.Table.String() + " " + t.Using.String())
	}
	return b.String()
}

// String returns the clause as USING st (tag, ...) TAGS (v, ...).
func (u Using) String() string {
	out := "USING " + u.Table.String()
	if len(u.Tags) > 0 {
		out += " (" + joinNames(u.Tags) + ")"
	}
	return out + " TAGS (" + joinExprs(u.Values) + ")" + TTLClause(u.TTLDays)
}

// String implements Statement.
func (s *DropTable) String() string {
	tables := joinFunc(s.Tables, func(t DroppedTable) string { return when(t.IfExists, "IF EXISTS ") + t.Table.String() })
	return "DROP " + when(s.Stable, "S") + "TABLE " + tables
}

// String implements Statement.
func (s *Describe) String() string { return "DESCRIBE " + s.Table.String() }

// String implements Statement.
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
	case s.Table.Name != "":
		return "SHOW " + words + " " + s.Table.String()
	case s.Database != "":
		words = quoteName(s.Database) + "." + words
	}
	if s.Like != "" {
		words += " LIKE " + col.Quote(s.Like)
	}
	return "SHOW " + when(s.Normal, "NORMAL ") + when(s.Child, "CHILD ") + words
}

// String implements Statement.
func (s *Select) String() string { return string(s.print(nil)) }

func (s *Select) print(b []byte) []byte {
	if len(s.Unions) > 0 {
		b = printUnion(b, s.Unions)
	} else {
		b = s.printBranch(b)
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

func printUnion(b []byte, branches []Union) []byte {
	for i, u := range branches {
		if i > 0 {
			b = append(b, " UNION "+when(u.All, "ALL ")...)
		}
		if q := u.Query; len(q.Unions) > 0 || len(q.OrderBy) > 0 || q.SLimit != nil || q.Limit != nil {
			b = append(q.print(append(b, '(')), ')')
		} else {
			b = q.print(b)
		}
	}
	return b
}

// printBranch appends the clauses from SELECT to HAVING.
func (s *Select) printBranch(b []byte) []byte {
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
	if s.Interp != nil {
		b = append(b, " "+s.Interp.String()...)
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
	return b
}

func printOrder(b []byte, keys []Order) []byte {
	for i, o := range keys {
		b = append(b, [...]string{" ORDER BY ", ", "}[min(i, 1)]...)
		b = append(o.Expr.print(b), when(o.Desc, " DESC")+[...]string{"", " NULLS FIRST", " NULLS LAST"}[o.Nulls]...)
	}
	return b
}

// print appends the text that follows FROM.
func (s *Source) print(b []byte) []byte {
	if s.Join != nil {
		return s.Join.print(b)
	}
	if s.Query != nil && !s.IsView() {
		b = append(s.Query.print(append(b, '(')), ')')
	} else {
		b = append(b, s.Table.String()...)
	}
	if s.Alias != "" {
		b = append(b, " AS "+quoteName(s.Alias)...)
	}
	return b
}

// String returns the keyword that precedes JOIN.
func (k JoinKind) String() string { return strings.ToUpper(joinWords[k]) }

// print appends the join to b. A comma is printed as the equivalent INNER JOIN without ON.
func (j *Join) print(b []byte) []byte {
	b = append(j.Left.print(b), " "+j.Kind.String()+" JOIN "...)
	if j.Right.Join != nil {
		b = append(j.Right.print(append(b, '(')), ')')
	} else {
		b = j.Right.print(b)
	}
	if j.On != nil {
		b = j.On.print(append(b, " ON "...))
	}
	return b
}

// String implements Statement.
func (s *Explain) String() string { return "EXPLAIN " + when(s.Analyze, "ANALYZE ") + s.Query.String() }

// String implements Statement.
func (s *InsertSelect) String() string {
	return "INSERT INTO " + s.Table.String() + when(len(s.Columns) > 0, " ("+joinNames(s.Columns)+")") + " " + s.Query.String()
}

// String implements Statement.
func (s *KillQuery) String() string { return "KILL QUERY " + col.Quote(s.ID) }

// when returns s if cond is true, and the empty string otherwise.
func when(cond bool, s string) string {
	if cond {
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
