package ws

import (
	"context"
	"errors"
)

// This file implements text queries, which older drivers use. They read each block in two steps:
//
//	query ─▶ fetch ─▶ fetch_block, unless the result is completed
//	           ▲           │
//	           └───────────┘

var errNoBlock = errors.New("the result has no current block: send fetch before each fetch_block")

// advance makes the next block of a result its current one, and describes it.
func (c *conn) advance(ctx context.Context, id uint64, out *response) error {
	if err := c.fetch(ctx, id, out); err != nil {
		return err
	}
	out.Completed = out.block == nil
	if out.Completed {
		return nil
	}
	r := c.results[id]
	r.block = out.block
	out.charge.MoveTo(&r.blockCharge)
	out.Rows, out.BlockLengths = describeBlock(r.block)
	return nil
}

// takeBlock moves the current block of a result to out.
func (c *conn) takeBlock(id uint64, out *response) error {
	r := c.results[id]
	if r == nil {
		return errNoResult
	}
	if r.block == nil {
		return errNoBlock
	}
	out.block, r.block = r.block, nil
	r.blockCharge.MoveTo(&out.charge)
	return nil
}

func (c *conn) countFields(id uint64, out *response) error {
	r := c.results[id]
	if r == nil {
		return errNoResult
	}
	err := r.describe(out)
	out.NumFields = out.FieldsCount
	return err
}
