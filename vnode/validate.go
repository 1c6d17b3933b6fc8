package vnode

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file is the leader's last check of a statement before it enters the log. An entry that Apply
// or a flush cannot handle stops every replica of the group, and again after each restart.
//
// Invariant: every proposed statement has passed validate or, if it is an insert, prepareInsert. Both run
// in the writer's goroutine and only read the replica. newWaiter always limits the encoded size.
//
// The decoded size is the memory that a statement needs once it is decompressed. Its limit is
// op.MaxDecodedBytes. An insert is exempt, because readers decode its blocks of rows one at a time.

// newWaiter copies a statement into a waiter, an element of the queue from which batcher.go builds
// log entries. The batcher uses the decoded size to decide when an entry is full.
func newWaiter(ctx context.Context, kind op.Kind, id op.StatementID, body []byte, decodedBytes int) (*waiter, error) {
	statement := op.AppendStatement(make([]byte, 0, len(body)+32), kind, id, body)
	if len(statement) > op.MaxStatementBytes {
		return nil, fmt.Errorf("%w: %d bytes, the limit is %d", fault.ErrTooLarge, len(statement), op.MaxStatementBytes)
	}
	return &waiter{statement: statement, decodedBytes: decodedBytes, ctx: ctx, done: make(chan writeResult, 1)}, nil
}

// validate checks an encoded statement and returns it as a waiter.
func (v *Vnode) validate(ctx context.Context, kind op.Kind, id op.StatementID, body []byte) (*waiter, error) {
	w, err := newWaiter(ctx, kind, id, body, 0)
	if err != nil {
		return nil, err
	}
	x := v.newValidator()
	defer x.release()
	if err := x.checkStatement(kind, body); err != nil {
		return nil, err
	}
	w.decodedBytes = x.decodedBytes
	return w, nil
}

// validator checks one statement, or one batch that a pipe has delivered (see AdmitBatch).
// Validators are pooled for their decoder's buffers.
// The goroutine that calls newValidator owns the result, and must call release when it is done.
type validator struct {
	catalog      *catalog.Catalog
	view         *apply.LiveView
	maxTimestamp int64 // the largest timestamp that is accepted
	decodedBytes int   // so far
	dec          block.Decoder
}

var validatorPool = sync.Pool{New: func() any { return &validator{} }}

func (v *Vnode) newValidator() *validator {
	x, _ := validatorPool.Get().(*validator)
	s := v.current.Load()
	x.catalog, x.view, x.maxTimestamp, x.decodedBytes = s.Catalog(), &s.LiveView, catalog.MaxTimestamp(v.cfg.Precision), 0
	return x
}

// release returns v to the pool. The caller must not use v afterwards.
func (v *validator) release() {
	v.catalog, v.view = nil, nil
	validatorPool.Put(v)
}

// add counts decoded bytes against the limit.
func (v *validator) add(bytes int) error {
	v.decodedBytes += bytes
	return op.CheckDecoded(v.decodedBytes)
}

// addBlock counts an untrusted block against the limits.
func (v *validator) addBlock(h *block.Header, s *catalog.Schema) error {
	size, err := v.dec.Measure(h, s)
	return cmp.Or(err, v.add(size.Bytes))
}

// checkStatement checks the body of a statement. Some contents were already checked when they were encoded:
//
//	kind              purpose                     checked here                   checked earlier
//	Deliver           rows from a pipe            decoded size                   values (package delta)
//	MergeTables       tables from a pipe          format, schemas, decoded size
//	AdoptTables       tables from a split         format, names, schemas, tags
//	AdoptRows         rows from a split           format, values, decoded size
//	other Adopt*      tombstones from a split     format
//	Seal, Age, ...    numbers from this process   nothing
//	all others        CREATE, ALTER, DELETE, ...  format, new names and columns  tags (write.go)
func (v *validator) checkStatement(kind op.Kind, body []byte) error {
	d := new(unpack.Checked(body))
	switch kind {
	case op.KindSeal, op.KindAge, op.KindSetPipes, op.KindPin, op.KindNewSeries, op.KindDigest, op.KindMarkTables, op.KindExpireTables:
		return nil // only numbers, which this process has encoded
	case op.KindDeliver:
		v.measureDelivery(d)
	case op.KindMergeTables, op.KindMergeUndoable:
		catalog.DecodeGrace(d)
		v.decodePipeBatch(d, nil)
		return d.Err()
	case op.KindAdoptTables:
		v.checkShippedTables(d)
	case op.KindAdoptRows:
		v.checkShippedRows(d)
	case op.KindAdoptTombstones:
		op.DecodeTombstoneBatch(d)
	case op.KindAdoptHolds:
		op.DecodeHoldBatch(d)
	case op.KindAdoptDrops:
		op.DecodeDropBatch(d)
	case op.KindRollup:
		op.DecodeRollupStep(d)
	case op.KindFence:
		op.DecodeFence(d)
	default:
		cmd := op.Decode(d, kind)
		if err := d.End(); err != nil {
			return fmt.Errorf("%w: %v", fault.ErrBadStatement, err) //nolint:errorlint // no stored data is corrupt
		}
		return op.Check(cmd)
	}

	return d.End()
}

// measureDelivery counts the blocks of an op.KindDeliver against the limit on the decoded size.
//
// Here and elsewhere, a block in the single-row encoding (block.IsOneRow) is not counted. It has no
// constant columns or dictionaries that could expand, so the limit on encoded bytes bounds it.
func (v *validator) measureDelivery(d *unpack.Reader) {
	op.DecodeDeliveryHeader(d)
	for b := (op.PipedBlock{}); op.DecodePipedBytes(d, &b); {
		if block.IsOneRow(b.Block) {
			continue
		}
		if t := v.catalog.TableByID(b.Table); t != nil { // otherwise Apply refuses the statement
			d.Fail(v.add(v.dec.SizeOf(b.Block, t.Schema()).Bytes))
		}
	}
}

// decodePipeBatch decodes a batch from another cluster, and bounds its decoded size.
func (v *validator) decodePipeBatch(d *unpack.Reader, known op.KnownSchemas) *op.PipeBatch {
	p := op.DecodeDeliveredBatch(d, known)
	d.Fail(v.add(p.DecodedBytes))
	blocks := unpack.Checked(p.Blocks)
	for b := (op.PipedBlock{}); d.Err() == nil && op.DecodePipedBytes(&blocks, &b); {
		if !block.IsOneRow(b.Block) {
			if d.Fail(b.Header.Parse(b.Block)); d.Err() == nil {
				d.Fail(v.addBlock(&b.Header, p.Tables[b.Table].Def.Schema))
			}
		}
	}
	return p
}
