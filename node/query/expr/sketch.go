package expr

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"math/bits"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file implements the approximate aggregates. Each is exact for a small group, and has a
// state of bounded size for a large one. A partial state is one VARBINARY value.

// Parameters of the t-digest (Dunning and Ertl, 2019).
const (
	digestCompression = 200 // about the most centroids that remain after compression
	maxCentroids      = 512
	centroidBytes     = 16 // in a partial state: the mean and the weight, little-endian
)

// tDigest computes APERCENTILE.
type tDigest struct {
	states[[]centroid]
	percent float64
}

// centroid stands for weight adjacent values.
type centroid struct{ mean, weight float64 }

func bindAPercentile(c *call, a *Aggregate) error {
	a.Column, a.State = doubleType, []col.Column{{Type: col.TypeVarBinary, Length: maxCentroids * centroidBytes}}
	a.create = func() Accumulator { return &tDigest{percent: asFloat(c.args[1].value)} }
	return nil
}

func (a *tDigest) Add(_ []int64, args []col.Values, runs []Run) error {
	for r := range denseRuns(runs, args[0].Nulls) {
		for ; r.To-r.From > maxCentroids; r.From += maxSorted {
			a.addSorted(Run{r.Group, r.From, min(r.To, r.From+maxSorted)}, &args[0])
		}
		for i := r.From; i < r.To; i++ {
			a.add(r.Group, centroid{floatAt(&args[0], int(i)), 1})
		}
	}
	return nil
}

// maxSorted bounds the buffers of addSorted, which are on the stack.
const maxSorted = 2048

// addSorted adds a long run at once. It sorts the values without comparisons, and compresses only once.
func (a *tDigest) addSorted(r Run, v *col.Values) {
	keys := make([]uint64, 0, 2*maxSorted)
	for i := r.From; i < r.To; i++ {
		if f := floatAt(v, int(i)); isFinite(f) {
			keys = append(keys, uint64(FloatKey(f))^1<<63)
		}
	}
	old := a.groups[r.Group]
	total := sortCentroids(old) + float64(len(keys))
	all := make([]centroid, 0, maxCentroids+maxSorted)
	for _, key := range sortKeys(keys, keys[len(keys):2*len(keys)]) {
		f := math.Float64frombits(uint64(flipKey(int64(key ^ 1<<63))))
		for ; len(old) > 0 && old[0].mean < f; old = old[1:] {
			all = append(all, old[0])
		}
		all = append(all, centroid{f, 1})
	}
	all = append(all, old...)
	if len(all) > maxCentroids {
		all = compressSorted(all, total)
	}
	a.groups[r.Group] = append(alloc.Grow(a.memory, a.groups[r.Group][:0], len(all)), all...)
}

// flipKey is the inverse of FloatKey, as the bits of a number.
func flipKey(key int64) int64 {
	if key < 0 {
		return -key | math.MinInt64
	}
	return key
}

// sortKeys sorts by one byte after another, and returns either keys or spare, which is as long.
func sortKeys(keys, spare []uint64) []uint64 {
	var counts [8][256]uint32
	for _, key := range keys {
		for digit := range counts {
			counts[digit][byte(key>>(8*digit))]++
		}
	}
	for digit := range counts {
		starts, shift := &counts[digit], uint(8*digit)&63
		if len(keys) == 0 || int(starts[byte(keys[0]>>shift)]) == len(keys) {
			continue
		}
		at := uint32(0)
		for i, n := range starts {
			starts[i], at = at, at+n
		}
		for _, key := range keys {
			spare[starts[byte(key>>shift)]] = key
			starts[byte(key>>shift)]++
		}
		keys, spare = spare, keys
	}
	return keys
}

func (a *tDigest) add(group int32, c centroid) {
	list := &a.groups[group]
	if len(*list) >= maxCentroids {
		*list = compress(*list)
	}
	if isFinite(c.mean) {
		*list = alloc.Append(a.memory, *list, c)
	}
}

// sortCentroids sorts list by mean and returns its total weight.
func sortCentroids(list []centroid) (total float64) {
	slices.SortFunc(list, func(a, b centroid) int { return cmp.Compare(a.mean, b.mean) })
	for _, c := range list {
		total += c.weight
	}
	return total
}

// compress merges adjacent centroids in place, fewer of them towards the ends. It never merges the
// first or the last, so the minimum and the maximum stay exact.
func compress(list []centroid) []centroid { return compressSorted(list, sortCentroids(list)) }

func compressSorted(list []centroid, total float64) []centroid {
	merged, rank, limit := list[:1], list[0].weight, 0.0
	for _, c := range list[1 : len(list)-1] {
		if rank+c.weight <= limit {
			last := &merged[len(merged)-1]
			last.weight += c.weight
			last.mean = interpolate(last.mean, c.mean, c.weight/last.weight)
		} else {
			merged = append(merged, c)
			angle := math.Asin(2*rank/total-1) + 2*math.Pi/digestCompression // the scale function k1
			limit = total * (math.Sin(min(angle, math.Pi/2)) + 1) / 2
		}
		rank += c.weight
	}
	return append(merged, list[len(list)-1])
}

func (a *tDigest) AppendResult(dst *col.Values, group int32) error {
	list := a.groups[group]
	if len(list) == 0 {
		dst.AppendNull()
		return nil
	}
	total := sortCentroids(list)
	distance := max(a.percent*(total-1)/100-(list[0].weight-1)/2, 0) // in ranks, from the middle of list[0]
	for ; len(list) > 1; list = list[1:] {
		gap := (list[0].weight + list[1].weight) / 2
		if distance < gap {
			dst.AppendValue(finite(interpolate(list[0].mean, list[1].mean, distance/gap)))
			return nil
		}
		distance -= gap
	}
	dst.AppendValue(finite(list[0].mean))
	return nil
}

func (a *tDigest) AppendState(dst []col.Values) {
	var b []byte
	for _, list := range a.groups {
		b = b[:0]
		for _, c := range list {
			b = binary.LittleEndian.AppendUint64(b, math.Float64bits(c.mean))
			b = binary.LittleEndian.AppendUint64(b, math.Float64bits(c.weight))
		}
		dst[0].AppendBytes(b)
	}
}

func (a *tDigest) Merge(state []col.Values, runs []Run) {
	float := func(b []byte) float64 { return math.Float64frombits(binary.LittleEndian.Uint64(b)) }
	for group, i := range eachRow(runs, nil) {
		for b := state[0].Bytes(i); len(b) >= centroidBytes; b = b[centroidBytes:] {
			a.add(group, centroid{float(b), float(b[8:])})
		}
	}
}

// Parameters of HyperLogLog (Flajolet et al., 2007). The standard error is 0.81%.
const (
	registerBits   = 14
	registerCount  = 1 << registerBits
	maxExactHashes = 1024 // their partial state must be shorter than that of the registers
)

// hyperLogLog estimates the number of distinct values.
type hyperLogLog struct {
	states[cardinality]
	key []byte // buffer
}

// cardinality holds either the sorted hashes of a few values, or the registers.
type cardinality struct {
	hashes    []uint64
	registers []byte
}

func bindHyperLogLog(_ *call, a *Aggregate) error {
	a.Column, a.State = bigintType, []col.Column{{Type: col.TypeVarBinary, Length: registerCount}}
	a.create = func() Accumulator { return &hyperLogLog{} }
	return nil
}

func (a *hyperLogLog) Add(_ []int64, args []col.Values, runs []Run) error {
	for group, i := range eachRow(runs, args[0].Nulls) {
		a.key = AppendKey(a.memory, a.key[:0], &args[0], i)
		a.add(&a.groups[group], xxhash.Sum64(a.key))
	}
	return nil
}

func (a *hyperLogLog) add(c *cardinality, h uint64) {
	if c.registers != nil {
		register := &c.registers[h%registerCount]
		*register = max(*register, byte(bits.LeadingZeros64(h|(registerCount-1)))+1)
	} else if i, found := slices.BinarySearch(c.hashes, h); !found {
		c.hashes = slices.Insert(alloc.Grow(a.memory, c.hashes, 1), i, h)
		if len(c.hashes) > maxExactHashes {
			a.useRegisters(c)
		}
	}
}

func (a *hyperLogLog) useRegisters(c *cardinality) {
	if c.registers == nil {
		hashes := c.hashes
		*c = cardinality{registers: alloc.Make[byte](a.memory, registerCount)}
		defer alloc.Drop(a.memory, hashes)
		for _, h := range hashes {
			a.add(c, h)
		}
	}
}

func (c *cardinality) estimate() float64 {
	if c.registers == nil {
		return float64(len(c.hashes))
	}
	const m = registerCount
	if linear := m * math.Log(m/float64(bytes.Count(c.registers, []byte{0}))); linear < 3*m {
		return linear // linear counting has less bias while many registers are empty
	}
	sum := 0.0
	for _, rank := range c.registers {
		sum += math.Ldexp(1, -int(rank))
	}
	return 0.7213 / (1 + 1.079/m) * m * m / sum
}

func (a *hyperLogLog) AppendResult(dst *col.Values, group int32) error {
	dst.AppendValue(integer(int64(math.Round(a.groups[group].estimate()))))
	return nil
}

func (a *hyperLogLog) AppendState(dst []col.Values) {
	var b []byte
	for _, c := range a.groups {
		b = append(b[:0], c.registers...)
		for _, h := range c.hashes {
			b = binary.LittleEndian.AppendUint64(b, h)
		}
		dst[0].AppendBytes(b)
	}
}

func (a *hyperLogLog) Merge(state []col.Values, runs []Run) {
	for group, i := range eachRow(runs, nil) {
		c, b := &a.groups[group], state[0].Bytes(i)
		if len(b) == registerCount {
			a.useRegisters(c)
			for j, rank := range b {
				c.registers[j] = max(c.registers[j], rank)
			}
			continue
		}
		for ; len(b) >= 8; b = b[8:] {
			a.add(c, binary.LittleEndian.Uint64(b))
		}
	}
}
