package vnode

import (
	"cmp"
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
)

// Every vgroup of a database has a copy of each super table, and all copies must be equal. The
// mnode therefore orders and timestamps all changes of a super table, including those that a
// pipe delivers.

// Date is the time at which the mnode accepted a statement about a super table.
type Date struct {
	Stamp hlc.Stamp
	Piped bool // a pipe left the database then
}

// Dated is a CreateStable, Alter, Trash, Undrop, UniteStable or AlignStable with its date.
type Dated struct {
	Date
	Op Op
}

func (Dated) kind() opKind { return opDated }

func (op Dated) append(dst []byte) []byte {
	return appendOp(append(appendBool(binary.AppendUvarint(dst, uint64(op.Stamp)), op.Piped), byte(op.Op.kind())), op.Op)
}

func (d *decoder) dated() Dated {
	op := Dated{Date: Date{hlc.Stamp(d.uvarint()), d.byte() != 0}}
	if kind := opKind(d.byte()); kind.datable() {
		op.Op = d.op(kind)
	} else {
		d.fail("statement that takes no date")
	}
	return op
}

func (k opKind) datable() bool {
	return k == opCreateStable || k == opAlter || k == opTrash || k == opUndrop || k == opUniteStable || k == opAlignStable
}

// On returns op with the date. It returns op unchanged if d is zero or op takes no date.
func (d Date) On(op Op) Op {
	if d.Stamp == 0 || !op.kind().datable() {
		return op
	}
	return Dated{d, op}
}

// followDate updates whether pipes leave the database if the date of the current statement
// differs. All vgroups must make that change between the same two statements about a super table.
func (a *applier) followDate() {
	if a.date.Stamp != 0 && a.date.Piped != a.state.piping.on {
		a.release(nil)
		a.setPiped(a.date.Piped)
	}
}

// UniteStable merges another cluster's state of a super table into the local one.
type UniteStable struct {
	Definition []byte // as Reception.Define got it
	Grace             // applies if the merge drops the super table; zero purges it
	Numbered
}

func (UniteStable) kind() opKind { return opUniteStable }

func (op UniteStable) append(dst []byte) []byte {
	return appendNumbered(appendGrace(appendBytes(dst, op.Definition), op.Grace), op.Numbered)
}

func (d *decoder) uniteStable() UniteStable {
	op := UniteStable{d.bytes(), d.grace(), d.numbered()}
	_, err := op.definition()
	d.stop(err)
	return op
}

func (op UniteStable) definition() (*definition, error) {
	d := newDecoder(op.Definition)
	f := d.definition()
	return f, cmp.Or(d.end(), checkName(f.name))
}

// stablePlan is the next step in merging another cluster's state of a super table.
type stablePlan struct {
	step  mergeStep
	own   *Stable  // nil if there is none
	last  lastDrop // merged
	union          // of stepUnite
}

// live reports whether a definition is that of a super table which counts here. own may be nil.
func (f *definition) live(last lastDrop, own *Stable) bool {
	var here incarnation
	if own != nil {
		here = own.Schema().incarnation
	}
	return f.schema != nil && last.admits(f.schema.incarnation, here)
}

// planStableLocked fails with a *ConflictError.
func (s *state) planStableLocked(in *definition) (p stablePlan, err error) {
	known := s.lastDropLocked(in.identity())
	p.own, p.last = s.catalog.stable(in.name), known.merge(in.lastDrop)
	switch t := s.catalog.table(in.name); {
	case t != nil && in.live(p.last, p.own): // first: only one vgroup can see it, and it must refuse all steps
		err = kindConflict(in.identity(), t.identity().kind())
	case p.last != known:
		p.step = stepDrop
	case !in.live(p.last, p.own):
	case p.own == nil:
		p.step = stepCreate
	default:
		if p.union, err = p.own.Schema().unite(in.name, in.schema); p.next != nil {
			p.step = stepUnite
		}
	}
	return p, err
}

func kindConflict(source identity, sink string) error {
	return &ConflictError{
		Table: source.name, Source: source.kind(), Sink: sink,
		Why: "only one can have the name; save the rows of the other, then DROP it on its side",
	}
}

// uniteStable takes each step at most once. The master reports a conflict when the delivery is repeated.
func (a *applier) uniteStable(op UniteStable) outcome {
	in, _ := op.definition() // the decoder has checked it
	for done := stepNone; ; {
		p, err := a.state.planStableLocked(in)
		switch {
		case err != nil && a.table(in.name) != nil:
			return outcome{fault: faultTableExists}
		case err != nil && done == stepNone:
			return outcome{fault: faultStaleDelivery}
		case p.step <= done:
			return outcome{}
		}
		switch done = p.step; done {
		case stepDrop:
			a.takeStableDrop(in, p, op.Grace)
		case stepCreate:
			a.createPipedStable(in, op.Grace)
		default:
			p.next.changed = a.pos
			if a.putStable(p.own, p.next); p.resync {
				a.doubt()
			}
		}
	}
}

// takeStableDrop is takeDrop for a super table.
func (a *applier) takeStableDrop(in *definition, p stablePlan, grace Grace) {
	a.mergeDrop(in.identity(), p.last)
	switch {
	case p.own == nil:
	case !p.last.covers(p.own.Schema().incarnation):
		a.doubt()
	case in.live(p.last, p.own) && in.schema.incarnation.revives(p.own.Schema().incarnation):
		a.setIncarnation(p.own, in.schema.incarnation)
	default:
		a.hide(&Trashed{Name: in.name, Stable: p.own, Grace: grace, shared: p.last.at})
	}
}

// createPipedStable is createPiped for a super table.
func (a *applier) createPipedStable(in *definition, grace Grace) {
	as := a.state.lastDropLocked(in.identity()).withUndrop(in.schema.incarnation)
	old := a.state.catalog.revivedBy(in.identity(), nil, as)
	if old == nil {
		schema := *in.schema
		schema.changed = a.pos
		a.newStable(in.name, &schema)
		return
	}
	for _, child := range a.showStable(old.Stable, as) {
		a.hideTable(child, old.Grace, old.shared)
	}
	for _, child := range a.coveredChildren(old.Stable) {
		a.hideTable(child, cmp.Or(grace, old.Grace), a.state.lastDropLocked(child.identity()).at)
	}
	a.showUndroppedChildren(old.Stable)
}
