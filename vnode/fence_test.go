package vnode

import (
	"errors"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// TestFence checks U4 of package node/rollup: a write is refused once its token is revoked.
func TestFence(t *testing.T) {
	a, _ := newExpiringSites(t)
	fence := func(shard, shards int) id.Index {
		out, err := a.Propose(t.Context(), op.KindFence, op.Fence{Stable: "st", Shard: shard, Shards: shards}.Append(nil))
		a.must(err)
		return dedup.Position(out.Pos).Index()
	}
	var n uint64
	write := func(token id.Index, want error) {
		t.Helper()
		n++
		if _, err := a.Write(t.Context(), op.Statement{ID: op.FencedID(token, n), Op: a.currentPump()}); !errors.Is(err, want) {
			t.Errorf("write %d: got %v, want %v", n, err, want)
		}
	}
	first, other := fence(0, 2), fence(1, 2)
	write(first, nil)
	second := fence(0, 2)
	write(first, fault.ErrFenced)
	write(second, nil)
	write(other, nil)
	successor := fence(0, 4)
	write(other, fault.ErrFenced)
	write(successor, nil)
	write(0, fault.ErrFenced)
}
