package plan

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// narrowByBranches is narrowTables for an OR whose branches differ in their subjects, such as
// (site = 'a' AND line = 1) OR (site = 'b' AND line = 2). Each branch must restrict the tags, or each the names.
func narrowByBranches(env *expr.Env, leaf *exec.Leaf, src *source, condition sql.Expr) {
	var anyOf [][]catalog.TagMatch
	var names []string
	byTags, byNames := true, leaf.Names == nil
	for _, e := range disjuncts(env.Memory, nil, condition) {
		var branch exec.Leaf
		for _, c := range conjuncts(nil, e) {
			narrowBySubject(env, &branch, src, c)
		}
		byTags = byTags && branch.TagMatches != nil
		byNames = byNames && branch.Names != nil
		if !byTags && !byNames {
			return
		}

		env.Memory.Charge(alloc.Size[catalog.TagMatch](cap(branch.TagMatches)))
		anyOf = alloc.Append(env.Memory, anyOf, branch.TagMatches)
		names = append(alloc.Grow(env.Memory, names, len(branch.Names)), branch.Names...)
	}

	if byTags {
		leaf.TagMatches = append(leaf.TagMatches, catalog.TagMatch{AnyOf: anyOf})
	}
	if byNames {
		slices.Sort(names)
		leaf.Names = slices.Compact(names)
	}
}

// disjuncts appends the operands of the top-level ORs of e.
func disjuncts(m *alloc.Allocator, found []sql.Expr, e sql.Expr) []sql.Expr {
	if b, ok := e.(*sql.Binary); ok && b.Op == sql.OpOr {
		return disjuncts(m, disjuncts(m, found, b.X), b.Y)
	}
	return alloc.Append(m, found, e)
}
