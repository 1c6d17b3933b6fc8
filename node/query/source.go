package query

import (
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// source is a table of a local replica, or that vgroup's share of a super table. It keeps the schema
// that it was created with. If the table is altered before it is read or changed, that fails with
// fault.ErrSchemaChanged.
type source exec.Source

// sourceOf finds a table or super table in a replica.
func sourceOf(v *vnode.Vnode, name string) (*source, error) {
	if t := v.Table(name); t != nil {
		return &source{Vnode: v, Name: name, Table: t, Stable: t.Stable, Schema: t.Schema()}, nil
	}
	if st := v.Stable(name); st != nil {
		return &source{Vnode: v, Name: name, Stable: st, Schema: st.Schema()}, nil
	}
	return nil, route.NoTableError(name)
}

func (s *source) isSuperTable() bool { return s.Table == nil }

// declaration returns the columns and tags in the form that the planner takes.
func (s *source) declaration() route.Schema {
	return route.SchemaOf(s.Schema, s.isSuperTable())
}
