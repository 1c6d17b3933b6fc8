package apply

import (
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// A small delivery from another cluster can cause much work here, or take much memory. This file
// estimates both for a merge plan (merge_plan.go), and changes no state:
//
//   - TablePlan.Work limits how many tables one log entry merges, so that Apply finishes in
//     bounded time. This file computes only its share for matching schemas.
//   - Growth is the catalog memory that the leader reserves before it proposes the entry.

const (
	// MaxMergeBytes bounds the work of merging a delivery's tables in one entry. See
	// TablePlan.Work.
	MaxMergeBytes = 4 << 20
	// maxMatchWork leaves room for tables after the widest schemas.
	maxMatchWork = MaxMergeBytes * 5 / 8
	// MaxDeliveredTombstones is the number of range tombstones beyond which a table accepts no more
	// from pipes.
	MaxDeliveredTombstones = 1 << 20
)

// schemaMatchWork returns the work of matching the columns and tags of remote with the local ones. The
// children of a super table share one match, which op.TableState.MergeTags caches. local may be nil.
func (v *LiveView) schemaMatchWork(remote *op.TableState, local *catalog.Table) int {
	switch parent := v.catalog.Stable(remote.Def.Name); {
	case parent != nil && remote.Def.MatchedSchema != parent.Schema():
		return min(parent.Schema().DecodedBytes()+remote.Def.Schema.DecodedBytes(), maxMatchWork)
	case parent == nil && local != nil:
		return local.Schema().DecodedBytes()
	}
	return 0
}

// Growth returns by how much the catalog grows when the plan merges remote, the state of a table
// that a pipe has delivered, into the local table. stable is nil for a plain table.
func (p TablePlan) Growth(remote *op.TableState, stable *catalog.Stable) (bytes int64) {
	switch {
	case p.Step == StepNone: // the local table is up to date
	case p.Step == StepMerge:
		bytes = int64(len(p.Tombstones)) * catalog.TombstoneBytes
		if p.Next != nil {
			bytes += max(0, p.Next.MemoryBytes()-p.local.Schema().MemoryBytes())
		}
		if p.tags != nil {
			old := p.local.TagValues().Values
			bytes += max(0, tagStateBytes(p.local.Schema().Slots(), p.tags)-catalog.TagBytes(len(old), old))
		}
	case remote.Def.Schema == nil && p.local == nil: // only the record of a drop
		bytes = catalog.RecordOverhead + catalog.TextBytes(len(remote.Name)+len(remote.Def.Name))
	case remote.Def.Schema == nil: // the drop of a table that is already counted
	case stable == nil:
		bytes = catalog.TableBytes(remote.Name) + remote.Def.Schema.MemoryBytes() + int64(len(remote.Tombstones))*catalog.TombstoneBytes
	default:
		bytes = catalog.TableBytes(remote.Name) + tagStateBytes(stable.Schema().Slots(), remote.Tags)
		bytes += int64(len(remote.Tombstones)) * catalog.TombstoneBytes
		bytes += int64(len(remote.Tags)) * catalog.TagVersionBytes
	}
	return bytes
}

func tagStateBytes(slots int, tags []op.TagState) int64 {
	bytes := catalog.TagBytes(slots, nil)
	for i := range tags {
		bytes += catalog.TextBytes(len(tags[i].Text))
	}
	return bytes
}

// Growth returns by how much the catalog of each vgroup grows when the plan merges remote, the
// definition of a super table that a pipe has delivered, into the local one.
func (p StablePlan) Growth(remote *op.SchemaDef) int64 {
	switch {
	case p.Step == StepMerge:
		return p.Next.MemoryBytes() - p.local.Schema().MemoryBytes()
	case remote.Schema != nil:
		return catalog.TableBytes(remote.Name) + remote.Schema.MemoryBytes()
	case p.local == nil: // only the record of a drop
		return catalog.RecordOverhead + catalog.TextBytes(len(remote.Name))
	}
	return 0
}
