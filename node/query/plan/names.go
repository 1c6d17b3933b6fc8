package plan

import (
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// ListedNames returns the only names that a condition on a system table allows in a column that holds the
// names of tables. They are sorted. The result is nil if the condition, which may be nil, allows any name.
func ListedNames(env *expr.Env, where sql.Expr, column col.Column) []string {
	src := newSource(env.Memory, []field{{ref: fieldRef{name: column.Name}, Field: exec.Field{Column: column, Kind: exec.FieldTableName}}})
	var leaf exec.Leaf
	for _, c := range conjuncts(nil, where) {
		narrowTables(env, &leaf, src, c)
	}
	return leaf.Names
}
