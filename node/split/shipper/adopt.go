package shipper

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file is the receiving side of a split. A Shipper on the old vgroup's leader sends requests
// to each new vgroup, called a successor, and Adopt handles them on that vgroup's leader:
//
//	request          purpose                           response
//	op.KindAdopt...  store tables, rows or tombstones  the position of the batch in the log
//	queryItems       list the tables already copied    an ID and a fingerprint for each item
//	queryRows        find the rows already copied      for each checksum, whether it matches
//
// The queries let a new Shipper resume an interrupted copy. An item is the definition of a table or
// super table, and its fingerprint is a hash that is equal in the old vgroup and the successor.
//
// The handlers keep no state. They change the successor only by proposing a request to its log.

// Target is the leader of a successor. *vnode.Vnode implements it, and documents the methods.
type Target interface {
	View() (view *apply.LiveView, release func(), err error)
	Propose(ctx context.Context, kind op.Kind, body []byte) (apply.Outcome, error)
	ReadIgnoringSeal(ctx context.Context) error
	CheckLeader() error
}

// A split's request to a successor is one byte followed by a body. The byte is one of these queries, or the
// kind of statement that the body becomes in the successor's log: op.KindAdoptTables, op.KindAdoptRows,
// op.KindAdoptTombstones, op.KindAdoptHolds or op.KindAdoptDrops.
const (
	queryItems = 1 // list the tables and super tables
	queryRows  = 2 // compare the checksums of row ranges
)

// Adopt handles a request from a Shipper on the successor's leader. It is idempotent.
func Adopt(ctx context.Context, v Target, request []byte) ([]byte, error) {
	d := unpack.Checked(request)
	kind := op.Kind(d.Byte())
	switch kind {
	case queryItems, queryRows:
		return handleQuery(ctx, v, kind, &d)
	case op.KindAdoptTables, op.KindAdoptRows, op.KindAdoptTombstones, op.KindAdoptDrops, op.KindAdoptHolds:
	default:
		return nil, unpack.Corruptf("unknown split request")
	}
	if err := v.CheckLeader(); err != nil { // the validator needs the leader's catalog
		return nil, err
	}
	out, err := v.Propose(ctx, kind, d.Rest())
	return binary.AppendUvarint(nil, uint64(out.Pos)), err
}

func handleQuery(ctx context.Context, v Target, query op.Kind, d *unpack.Reader) ([]byte, error) {
	if err := v.ReadIgnoringSeal(ctx); err != nil {
		return nil, err
	}
	s, release, err := v.View()
	if err != nil {
		return nil, err
	}
	defer release()
	if query == queryItems {
		return listItems(s, catalog.ObjectID(d.Uvarint())), d.End()
	}
	return compareRows(ctx, s, d)
}

// maxListedItems limits one response to queryItems to about 1.5 MB.
const maxListedItems = 1 << 16

// listItems returns the IDs and fingerprints of the items whose ID is greater than after.
func listItems(s *apply.LiveView, after catalog.ObjectID) (response []byte) {
	list := slices.DeleteFunc(s.Items(), func(it catalog.Item) bool { return it.ID() <= after })
	slices.SortFunc(list, func(a, b catalog.Item) int { return cmp.Compare(a.ID(), b.ID()) })
	fingerprints := catalog.Fingerprints{}
	for _, it := range list[:min(len(list), maxListedItems)] {
		sum := fingerprints.Of(it)
		response = append(binary.AppendUvarint(response, uint64(it.ID())), sum[:]...)
	}
	return response
}

// compareRows returns one byte for each range in the request: 1 if this replica has the same
// row checksum for it.
func compareRows(ctx context.Context, s *apply.LiveView, d *unpack.Reader) (response []byte, err error) {
	view := s.OpenAll()
	defer view.Close()
	r := newReader(view)
	defer r.Close()
	for len(d.Rest()) > 0 {
		want := op.DecodeRangeChecksum(d)
		t := s.Catalog().Stored(catalog.ObjectID(want.Table))
		if d.Err() != nil || t == nil {
			return nil, cmp.Or(d.Err(), fault.ErrNoTable)
		}
		got, err := r.Checksum(ctx, t, want.Range)
		if err != nil {
			return nil, err
		}
		response = unpack.AppendBool(response, got == want.RowSum)
	}
	return response, nil
}
