package delta

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file keeps a new pipe from removing the sink's own data. A source that already had another pipe sends
// every DROP, RENAME and DELETE since then, and those apply by name:
//
//	time 10  C creates its own t
//	time 20  A, which replicates to B, creates t
//	time 30  A drops t
//	time 40  A gets a pipe to C, and delivers "t dropped at 30", which covers the t of C
//
// The sink cannot just ignore that DROP, because A would discard the rows of C's t, and the clusters would differ.
// It reports a conflict, so the stream holds the table back (replication/suspend.go) until the operator has
// removed the data or made it newer than the statement.
//
// A removal is not held back if it is from Delivery.Joined on, or if the sink has a copy of the very table or column
// that it was made for. The checks run on the leader, and change nothing.

// checkOwnStable returns a *catalog.ConflictError if remote has an earlier removal for a super table of the sink.
func (in *deliveryState) checkOwnStable(remote *op.SchemaDef) error {
	local := in.view.Catalog().Stable(remote.Name)
	if local == nil {
		return nil
	}

	schema := local.Schema()
	var there *catalog.Incarnation
	if remote.Schema != nil {
		there = &remote.Schema.Incarnation
	}
	merges, err := in.checkDrop(remote.Identity(), remote.TableTombstone, schema.Incarnation, there)
	if !merges {
		return err
	}
	return in.checkColumns(remote.Name, schema, remote.Schema)
}

// checkOwnTable is checkOwnStable for a table.
func (in *deliveryState) checkOwnTable(ctx context.Context, remote *op.TableState) error {
	local := in.view.Catalog().Table(remote.Name)
	if local == nil || local.Identity() != remote.Identity() || local.Origin == in.Stream.Source {
		return nil
	}

	var there *catalog.Incarnation
	if remote.Def.Schema != nil {
		there = &remote.Incarnation
	}
	merges, err := in.checkDrop(remote.Identity(), remote.TableTombstone, local.Incarnation, there)
	isCopy := remote.Created == block.Version{HLCTime: hlc.At(local.Created), Origin: cmp.Or(local.Origin, in.Stream.Sink)}
	if !merges || isCopy {
		return err
	}

	if local.Stable == nil {
		if err := in.checkColumns(remote.Name, local.Schema(), remote.Def.Schema); err != nil {
			return err
		}
	}
	return in.checkDeletes(ctx, local, remote.Tombstones)
}

// checkDrop checks the drops of a name. here and there are the incarnations of the tables that have the name at the sink
// and at the source; there is nil if the source has none. merges reports that the delivery merges the two.
func (in *deliveryState) checkDrop(
	ident catalog.Identity, drop catalog.TableTombstone, here catalog.Incarnation, there *catalog.Incarnation,
) (merges bool, _ error) {
	known := in.view.TableTombstone(ident)
	all := known.Merge(drop)
	isLive := there != nil && all.Admits(*there, here)
	isUndropped := isLive && there.Revives(here)
	if all == known || !all.Covers(here) || isUndropped {
		return isLive, nil
	}
	if drop.DroppedAt >= in.Joined || drop.TableSince == here.Since {
		return false, nil
	}

	kind, prepare := "TABLE", ""
	if ident.Stable {
		kind = "STABLE"
	}
	if in.Grace == (catalog.Grace{}) {
		prepare = "first give the sink a dropGrace above 0, and "
	}
	return false, heldBack(ident.Name, "dropped", drop.DroppedAt,
		fmt.Sprintf("To keep the sink's table, %srun there: DROP %s %s; UNDROP %[2]s %[3]s. To give it up, run only the DROP",
			prepare, kind, in.nameOf(ident.Name)))
}

// checkColumns checks the DROPs and RENAMEs of the columns and tags in remote.
func (in *deliveryState) checkColumns(table string, local, remote *catalog.Schema) error {
	r, found := local.RetiredNamesake(remote, in.Joined)
	if !found {
		return nil
	}
	name := sql.TableName{Name: r.Name}
	statement := "DROP"
	if r.NewName != "" {
		statement = fmt.Sprint("RENAME to ", sql.TableName{Name: r.NewName})
	}
	return heldBack(table, fmt.Sprintf("without its former %s", name), r.Next.Since,
		fmt.Sprintf("To keep the sink's %s, RENAME it there, and then rename it back. Otherwise repeat the %s there", name, statement))
}

// checkDeletes checks the range tombstones for t. It may read all rows in their ranges.
func (in *deliveryState) checkDeletes(ctx context.Context, t *catalog.Table, tombstones catalog.RangeTombstones) error {
	if len(tombstones) == 0 {
		return nil
	}
	known := in.view.Pipes().SharedRangeTombstones(in.view.Records(), t.ID)
	for _, e := range tombstones {
		if e.UpTo.HLCTime >= in.Joined || !known.Lacks(e, in.view.Applied().StoredRange().From) {
			continue
		}
		covered, err := in.coveredRows(ctx, t, e)
		if err != nil {
			return fmt.Errorf("check an earlier DELETE from %s: %w", t.Name, err)
		}
		if covered.From == covered.To {
			continue
		}

		// The sink's own pipes would replicate a DELETE of the whole range, which may have newer rows at the source.
		format := func(ts int64) string { return in.view.Config().Precision.Time(ts).Format(time.RFC3339Nano) }
		rows := fmt.Sprintf("FROM %s WHERE _rowts >= '%s' AND _rowts < '%s'", in.nameOf(t.Name), format(covered.From), format(covered.To))
		return heldBack(t.Name, "without the rows of a DELETE", e.UpTo.HLCTime,
			fmt.Sprintf("To keep the sink's rows, run there: INSERT INTO %s SELECT * %s. To give them up, run there: DELETE %[2]s",
				in.nameOf(t.Name), rows))
	}
	return nil
}

// coveredRows returns the range of the rows of t from which e would remove a value.
func (in *deliveryState) coveredRows(ctx context.Context, t *catalog.Table, e catalog.RangeTombstone) (block.Range, error) {
	q := scan.Query{Name: t.Name, Tables: []*catalog.Table{t}, Range: e.Range}
	for _, c := range t.Schema().Live() {
		q.Columns = append(q.Columns, c.Name)
	}
	rows, err := in.view.OpenQuery(&q)
	if err != nil {
		return block.Range{}, err
	}
	defer rows.View.Close()
	return rows.CoveredBy(ctx, e.UpTo)
}

func (in *deliveryState) nameOf(table string) sql.TableName {
	return sql.TableName{Database: in.Database, Name: table}
}

// heldBack returns the conflict for a removal that the source has made at a time. state is what it has left there.
func heldBack(table, state string, at hlc.Timestamp, choice string) error {
	return &catalog.ConflictError{
		Table: table, Source: state, Sink: "a table with its own data",
		Reason: fmt.Sprintf("the statement ran at %s, before this pipe joined the clusters, and would apply to that data too. %s; "+
			"see tnode help sites/replication-operations#an-earlier-drop-or-delete", at.Time().UTC().Format(time.RFC3339), choice),
	}
}
