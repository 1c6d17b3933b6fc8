package vnode

import (
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Foreign carries out a statement of another cluster with the version that it has there: one that
// creates a table, Alter, SetTags or Delete. If its table was dropped after it, it does nothing, and
// says Existed. It needs level.Files.
type Foreign struct {
	Stamp  hlc.Stamp
	Origin id.Cluster
	Op     Op
}

func (Foreign) kind() opKind { return opForeign }

// about names the table of the statement, and the super table that it is to be made of. There is
// none if the statement can't be foreign.
func (f Foreign) about() (name, stable string) {
	switch op := f.Op.(type) {
	case CreateStable:
		return op.Name, ""
	case CreateTable:
		return op.Name, ""
	case CreateChild:
		return op.Name, op.Using.Stable
	case Alter:
		return op.Name, ""
	case SetTags:
		return op.Table, ""
	case Delete:
		return op.Table, ""
	}
	return "", ""
}

// head is what stands before the body of its statement.
func (f Foreign) head(dst []byte) []byte {
	return append(appendVersion(dst, version{f.Stamp, f.Origin}), byte(f.Op.kind()))
}

func (v *Vnode) prepareForeign(f Foreign) ([]byte, error) {
	if name, _ := f.about(); name == "" || f.Origin == 0 {
		return nil, fmt.Errorf("%w: %T of cluster %d", ErrBadStatement, f.Op, f.Origin)
	}
	if f.Stamp.Ahead(v.now().UnixNano()) > maxAhead {
		return nil, fmt.Errorf("statement stamped %s by cluster %d: more than %s ahead: %w", f.Stamp, f.Origin, maxAhead, ErrOutOfRange)
	}
	body, err := v.prepare(f.Op)
	return append(f.head(nil), body...), err
}

func (d *decoder) foreign() Foreign {
	own := d.version()
	f := Foreign{Stamp: own.stamp, Origin: own.origin}
	if kind := opKind(d.byte()); kind != opForeign {
		f.Op = d.op(kind)
	}
	if name, _ := f.about(); name == "" {
		d.fail("bad foreign statement")
	}
	return f
}

func (a *applier) foreign(f Foreign) outcome {
	a.me = version{f.Stamp, f.Origin}
	name, stable := f.about()
	if dropped, fault := a.droppedSince(a.me, name, stable); dropped || fault != faultNone {
		return outcome{result: Result{Existed: dropped}, fault: fault}
	}
	a.at.stamp = max(a.at.stamp, f.Stamp) // what is written here from now on wins
	return a.op(f.Op)
}
