package vnode

import (
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file gives a series its tag back after DROP TAG, if a collector still sends it. The tag is added
// again, but is NULL for the existing tables, so distinct series would look alike.
//
// Invariant: an insert only fills a NULL tag, and only with a value that the table had in a dropped tag.
// It therefore needs no right to alter the table.

// findLostTags records the tags of an existing table that using gives back. s is the schema of t.
func (in *inserter) findLostTags(t *catalog.Table, s *catalog.Schema, using *op.Using) {
	lost := s.LostTagValues(t)
	if len(lost) == 0 {
		return
	}
	sent, err := arrangeTags(s, using)
	if err != nil { // an insert does not fail for the tags of an existing table
		return
	}
	set := op.SetTags{Table: t.Name}
	for i, tag := range s.Tags() {
		value := sent[s.Slot(i)]
		if slices.Contains(lost, value) && s.Tag(t, i).IsNull() {
			set.Names = append(set.Names, tag.Name)
			set.Tags = append(set.Tags, value)
		}
	}
	if len(set.Names) > 0 {
		in.lostTags = append(in.lostTags, set)
	}
}

// lostTagsPerPush bounds the statements that restoreLostTags queues at a time.
const lostTagsPerPush = 256

// restoreLostTags runs the statements of findLostTags. It reserves no catalog memory and ignores their
// faults, such as a concurrent ALTER, because neither must stop the rows of a known series. The next
// insert tries again.
func (v *Vnode) restoreLostTags(ctx context.Context, list []op.SetTags) error {
	for batch := range slices.Chunk(list, lostTagsPerPush) {
		waiters := make([]*waiter, len(batch))
		for i, set := range batch {
			var err error
			if waiters[i], err = v.validate(ctx, set.Kind(), op.StatementID{}, op.Append(nil, set)); err != nil {
				return err
			}
		}
		if err := v.batcher.push(waiters...); err != nil {
			return err
		}
		for _, w := range waiters {
			if _, err := v.batcher.await(ctx, w); err != nil {
				return err
			}
		}
	}
	return nil
}
