package delta

import (
	"context"
	"math"

	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file computes the checksum by which an operator compares a database on two clusters. A vgroup
// can be large, so each call of Summarize reads only the next part of it, with a catalogScan.
// The caller owns the Cursor, repeats the call until Cursor.End, and adds up the results. Nothing here
// changes tables or rows.

// Summary is a checksum of table definitions and rows. It is additive, so two clusters with
// the same data have the same total, however their tables are spread over vgroups.
type Summary struct {
	Tables      uint64 // includes super tables
	Definitions uint64 // checksum of their columns, in any order, and tags
	Rows        uint64
	Sum         uint64 // checksum of those rows
}

// Add adds the summary of other tables or rows.
func (s *Summary) Add(o Summary) {
	s.Tables, s.Definitions, s.Rows, s.Sum = s.Tables+o.Tables, s.Definitions+o.Definitions, s.Rows+o.Rows, s.Sum+o.Sum
}

// Summarize returns the summary of the next rows in a range of time. It reads about the given
// number of bytes and advances the cursor, which starts as the zero value. Every vgroup has
// every super table, so it counts only those for which owns returns true.
func Summarize(
	ctx context.Context, v Source, cursor *Cursor, span block.Range, bytes int, owns func(name string) bool,
) (sum Summary, err error) {
	err = v.WithRepair(ctx, func(ctx context.Context, view *apply.LiveView) error {
		sum = Summary{} // WithRepair calls this function again after it has repaired a damaged block

		// The scan ignores writes after resyncStart, so the largest position includes them all.
		scanner := catalogScan{
			Cursor:      *cursor,
			view:        view,
			spans:       block.Ranges{span.OrAllTime()},
			resyncStart: op.Position{Index: math.MaxUint64, HLCTime: math.MaxUint64},
			budget:      bytes,
		}
		scanner.onStable = func(s *catalog.Stable) {
			if owns(s.Name) {
				sum.Add(summaryOf(s.Identity(), s.Schema(), nil))
			}
		}

		// Each cluster expires its own series and tables with a TTL, so their definitions count only with their first rows.
		var deferred Summary
		scanner.onTable = func(t catalog.TableWithSchema) {
			deferred = summaryOf(t.Identity(), t.ReadSchema, t.Table)
			if !t.HasSeriesName() && t.TTL.Days == 0 {
				sum.Add(deferred)
				deferred = Summary{}
			}
		}
		scanner.onRowRange = func(_ catalog.TableWithSchema, _ block.Range, rows block.RowSum) {
			sum.Add(deferred)
			deferred = Summary{}
			sum.Add(Summary{Rows: rows.Rows, Sum: rows.Sum})
		}

		if err := scanner.step(ctx); err != nil {
			return err
		}
		*cursor = scanner.Cursor
		return nil
	})
	return sum, err
}

// summaryOf returns the summary of a definition. For a super table, t is nil.
func summaryOf(ident catalog.Identity, s *catalog.Schema, t *catalog.Table) Summary {
	return Summary{Tables: 1, Definitions: s.DefinitionSum(ident, t)}
}
