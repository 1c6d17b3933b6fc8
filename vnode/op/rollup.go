package op

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file encodes the statements of rollups: KindRollup for the vgroups of a source, and KindFence for
// those of a target. Package node/rollup describes the protocol.

// RollupAction selects what a RollupStep does. The numbers are stored in the log.
type RollupAction uint8

// The actions.
const (
	RollupRegister RollupAction = 1 // start to mark changes, and mark all time
	RollupForget   RollupAction = 2 // remove the rollup's record
	RollupBegin    RollupAction = 3 // begin a pass: move the marked ranges to the taken ones
	RollupFinish   RollupAction = 4 // replace the taken ranges with Rest, unless a later pass has begun
)

// MaxRollupRanges bounds RollupStep.Rest, and the taken ranges of a rollup.
const MaxRollupRanges = 64

// RollupSource is what a vgroup needs to know about a rollup to mark its changes.
type RollupSource struct {
	ID      uint64 // meta.Rollup.ID
	History uint32 // the number of recoveries of the cluster; each may have lost rows or results
	Stable  string // the super table that it reads
	// Interpolates is set if the result of a window depends on the rows around it, as with TWA.
	Interpolates bool

	Wildcard     bool   // the rollup has a record for each Stable
	TargetSerial uint64 // catalog.Stable.Serial of the target; another one lacks the results
}

// Append appends the encoding of s.
func (s RollupSource) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, s.ID)
	dst = binary.AppendUvarint(dst, uint64(s.History))
	dst = unpack.AppendPrefixed(dst, s.Stable)
	isExtended := s.Wildcard || s.TargetSerial != 0
	dst = appendTwoFlags(dst, s.Interpolates, isExtended)
	if isExtended {
		dst = binary.AppendUvarint(unpack.AppendBool(dst, s.Wildcard), s.TargetSerial)
	}
	return dst
}

// DecodeRollupSource reads the output of RollupSource.Append.
func DecodeRollupSource(d *unpack.Reader) RollupSource {
	s := RollupSource{ID: d.Uvarint(), History: uint32(d.Uvarint()), Stable: d.PrefixedText()}
	var isExtended bool
	s.Interpolates, isExtended = decodeTwoFlags(d)
	if isExtended {
		s.Wildcard = d.Byte() != 0
		s.TargetSerial = d.Uvarint()
	}
	return s
}

// RollupStep is the body of KindRollup.
type RollupStep struct {
	Action RollupAction
	RollupSource
	Pass id.Index     // for RollupFinish: the entry of its RollupBegin
	Rest block.Ranges // for RollupFinish: the taken ranges that the pass has not computed
}

// Append appends the encoding of s.
func (s RollupStep) Append(dst []byte) []byte {
	dst = s.RollupSource.Append(append(dst, byte(s.Action)))
	dst = binary.AppendUvarint(dst, uint64(s.Pass))
	return s.Rest.Append(dst)
}

// DecodeRollupStep reads the output of RollupStep.Append.
func DecodeRollupStep(d *unpack.Reader) (s RollupStep) {
	s.Action = RollupAction(d.Byte())
	s.RollupSource = DecodeRollupSource(d)
	s.Pass = id.Index(d.Uvarint())
	s.Rest = store.DecodeSpans(d, MaxRollupRanges)
	if s.Action < RollupRegister || s.Action > RollupFinish {
		d.Invalid("unknown action of a rollup")
	}
	return s
}

// Fence is the body of KindFence. It issues a fencing token for the writes into a super table that
// derive from one shard of a source. The token is the index of its entry. It revokes the earlier
// token of that shard, and all tokens that were issued for another number of shards.
type Fence struct {
	Stable        string
	Shard, Shards int
}

// MaxFenceShards is the largest number of vgroups of a database.
const MaxFenceShards = 1024

// Append appends the encoding of f.
func (f Fence) Append(dst []byte) []byte {
	dst = unpack.AppendPrefixed(dst, f.Stable)
	dst = binary.AppendUvarint(dst, uint64(f.Shard))
	return binary.AppendUvarint(dst, uint64(f.Shards))
}

// DecodeFence reads the output of Fence.Append.
func DecodeFence(d *unpack.Reader) Fence {
	stable := catalog.DecodeName(d)
	shard, shards := d.Uvarint(), d.Uvarint()
	if shard >= shards || shards > MaxFenceShards {
		d.Invalid("invalid shard of a fence")
	}
	return Fence{Stable: stable, Shard: int(shard), Shards: int(shards)}
}

// A statement carries a fencing token in its ID, so every kind of statement can be fenced without a
// change of its encoding. Boot is then fencedBoot, and Seq is the token followed by a counter.
const (
	fencedBoot      = 0x66656e63_65640001
	fencedCountBits = 24

	// MaxFencedStatements is the number of IDs of one token.
	MaxFencedStatements = 1 << fencedCountBits
)

// FencedID returns the ID of the nth statement under a token. Apply refuses that statement unless
// the token is current. n must be below MaxFencedStatements.
func FencedID(token id.Index, n uint64) StatementID {
	return StatementID{Boot: fencedBoot, Seq: uint64(token)<<fencedCountBits | n}
}

// Token returns the token of an ID that FencedID has made. fenced is false for any other ID.
func (i StatementID) Token() (token id.Index, fenced bool) {
	return id.Index(i.Seq >> fencedCountBits), i.Boot == fencedBoot
}
