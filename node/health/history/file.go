package history

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file stores each ring in a file of fixed-size slots. Record n is in slot n modulo the number
// of slots, as a checkfile image of the uvarint n and the value. Every slot thus has its own checksum,
// so damage costs only the slots that it hits. Slots are overwritten in place and never synced: the
// page cache survives the process, and a sync would delay those of the WAL.

// slotBytes is the size of a disk sector, so a power failure does not tear a slot.
const slotBytes = 512

// maxSeq bounds the sequence numbers in a file, and so the size of their encoding.
const maxSeq = 1 << 48

var (
	pointMagic = checkfile.Magic([]byte("TARHPNT1"))
	alarmMagic = checkfile.Magic([]byte("TARHALM1"))
)

func appendMoment(b []byte, m moment) []byte {
	b = binary.AppendVarint(b, m.UnixMilli)
	b = binary.AppendVarint(b, m.UptimeMilli)
	return binary.LittleEndian.AppendUint32(b, m.Process)
}

func readMoment(in *unpack.Reader) moment {
	return moment{UnixMilli: in.Varint(), UptimeMilli: in.Varint(), Process: in.Uint32()}
}

func appendPoint(b []byte, p point) []byte {
	b = appendMoment(b, p.at)
	b = binary.AppendUvarint(b, p.through)
	b = binary.AppendUvarint(b, uint64(len(p.hosts)))
	for _, h := range p.hosts {
		b = binary.LittleEndian.AppendUint32(b, uint32(h.Dnode))
		for _, s := range h.Stats {
			b = binary.LittleEndian.AppendUint32(b, s.Count)
			b = binary.LittleEndian.AppendUint32(b, math.Float32bits(s.Mean))
			b = binary.LittleEndian.AppendUint32(b, math.Float32bits(s.Max))
		}
	}
	return b
}

func readPoint(in *unpack.Reader) point {
	value := func() float32 {
		v := math.Float32frombits(in.Uint32())
		if valid := v >= 0 && v <= math.MaxFloat32; !valid {
			in.Invalid("a measurement is negative or not finite")
		}
		return v
	}
	p := point{at: readMoment(in), through: in.UpTo(maxSeq)}
	p.hosts = make([]hostStats, in.Count(maxHosts, 1))
	for i := range p.hosts {
		p.hosts[i].Dnode = id.Host(in.Uint32())
		for m := range metricCount {
			p.hosts[i].Stats[m] = stat{Count: in.Uint32(), Mean: value(), Max: value()}
		}
	}
	return p
}

func appendAlarm(b []byte, a pastAlarm) []byte {
	b = appendMoment(b, a.since)
	b = binary.AppendUvarint(b, uint64(a.lasted))
	b = unpack.AppendPrefixed(b, a.code)
	b = unpack.AppendPrefixed(b, a.object)
	return unpack.AppendPrefixed(b, a.description)
}

func readAlarm(in *unpack.Reader) pastAlarm {
	return pastAlarm{
		since: readMoment(in), lasted: time.Duration(in.UpTo(math.MaxInt64)),
		alarmKey: alarmKey{code: in.Text(maxCodeBytes), object: in.Text(maxObjectBytes)}, description: in.Text(maxDescriptionBytes),
	}
}

// decodeSlot decodes the record at the start of slot, and ignores the bytes after it.
func decodeSlot[T any](slot []byte, magic checkfile.Magic, read func(*unpack.Reader) T) (record[T], error) {
	content, err := checkfile.ReadNext(bytes.NewReader(slot), magic, new(bytes.Buffer))
	if err != nil {
		return record[T]{}, err
	}
	in := unpack.From(content)
	x := record[T]{seq: in.UpTo(maxSeq), value: read(&in)}
	return x, in.End()
}

// load returns the history in dir, and the number of damaged slots. Missing files count as empty.
func load(dir string) (s *store, damaged int, err error) {
	s = newStore()
	if damaged, err = loadRing(&s.alarms, filepath.Join(dir, alarmsFile), alarmMagic, readAlarm); err != nil {
		return nil, 0, err
	}
	for i, t := range tiers {
		n, err := loadRing(&s.points[i], filepath.Join(dir, t.file), pointMagic, readPoint)
		if err != nil {
			return nil, 0, err
		}
		damaged += n
	}
	for _, x := range s.points[0].records {
		s.summarize(x.value)
	}
	return s, damaged, nil
}

// loadRing fills the empty ring r. It reads each slot separately, so that a bad sector does not hide the others.
func loadRing[T any](r *ring[T], path string, magic checkfile.Magic, read func(*unpack.Reader) T) (damaged int, err error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	defer f.Close()

	var found []record[T]
	var slot, unused [slotBytes]byte
	for i := range r.capacity {
		n, err := f.ReadAt(slot[:], int64(i*slotBytes))
		if n == 0 && errors.Is(err, io.EOF) {
			break
		}
		// A slot of zeros was never written, which is not damage.
		if n > 0 && bytes.Equal(slot[:n], unused[:n]) {
			continue
		}
		if x, err := decodeSlot(slot[:n], magic, read); err == nil && x.seq%r.capacity == i {
			found = append(found, x)
		} else {
			damaged++
		}
	}

	// Once the ring has wrapped around, the order of the slots is not that of the records.
	slices.SortFunc(found, func(a, b record[T]) int { return cmp.Compare(a.seq, b.seq) })
	for _, x := range found {
		r.add(x)
	}
	return damaged, nil
}

// A slotWrite is an encoded record and its place.
type slotWrite struct {
	file   string
	offset int64
	data   []byte
	// failed marks the record as unsaved again. It needs the same lock as the store.
	failed func()
}

// maxWritesPerSave bounds the work of one attempt for each file while the disk refuses writes.
const maxWritesPerSave = 64

// takeUnsaved returns the oldest closed records that their files lack, and marks them as saved.
func (s *store) takeUnsaved() []slotWrite {
	writes := takeFromRing(&s.alarms, s.alarms.nextSeq(), alarmsFile, alarmMagic, appendAlarm)
	for i, t := range tiers {
		r := &s.points[i]
		end := r.nextSeq()
		if i > 0 {
			end-- // the last point is open
		}
		writes = append(writes, takeFromRing(r, end, t.file, pointMagic, appendPoint)...)
	}
	return writes
}

// takeFromRing is takeUnsaved for the records of r whose sequence numbers are below end.
func takeFromRing[T any](r *ring[T], end uint64, file string, magic checkfile.Magic, encode func([]byte, T) []byte) (writes []slotWrite) {
	for i := 0; i < len(r.records) && len(writes) < maxWritesPerSave; i++ {
		x := &r.records[i]
		if !x.unsaved || x.seq >= end {
			continue
		}
		x.unsaved = false
		seq := x.seq
		writes = append(writes, slotWrite{
			file: file, offset: int64(seq % r.capacity * slotBytes),
			data:   checkfile.Encode(magic, encode(binary.AppendUvarint(nil, seq), x.value)),
			failed: func() { r.markUnsaved(seq) },
		})
	}
	return writes
}

// markUnsaved does nothing if the record has been evicted.
func (r *ring[T]) markUnsaved(seq uint64) {
	if i, ok := slices.BinarySearchFunc(r.records, seq, func(x record[T], seq uint64) int { return cmp.Compare(x.seq, seq) }); ok {
		r.records[i].unsaved = true
	}
}

// perform writes the slot. It creates dir and the file if they are missing.
func (w slotWrite) perform(dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	f, err := os.OpenFile(filepath.Join(dir, w.file), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(w.data, w.offset)
	return cmp.Or(err, f.Close())
}
