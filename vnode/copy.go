package vnode

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// progressName is the file in a copy that says of what it is, and how far.
const progressName = "progress"

var progressMagic = checkfile.Magic{'T', 'A', 'R', 'C', 'O', 'P', 'Y', '5'}

// progress says what of a snapshot is in a copy, durably.
type progress struct {
	snapshot consensus.SnapshotID
	image    consensus.Image
	files    []byte // that hold it: see store.Loader.Cut
	hashed   []byte // the state of its digest
	after    []byte // every record up to this key
}

func (p progress) append(dst []byte) []byte {
	dst = append(dst, p.snapshot[:]...)
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.image.Index))
	dst = binary.AppendUvarint(dst, uint64(p.image.Term))
	dst = appendBytes(dst, p.image.Record)
	dst = appendBytes(appendBytes(dst, p.files), p.hashed)
	return appendBytes(dst, p.after)
}

func parseProgress(src []byte) (progress, error) {
	d := newDecoder(src)
	var p progress
	copy(p.snapshot[:], d.take(len(p.snapshot)))
	p.image.Index, p.image.Term = id.Index(d.uint64()), id.Term(d.uvarint())
	p.image.Record = bytes.Clone(d.bytes())
	p.files, p.hashed = bytes.Clone(d.bytes()), bytes.Clone(d.bytes())
	p.after = bytes.Clone(d.bytes())
	return p, d.end()
}

// readProgress is how far the copy in a directory is; errNoCopy if there is none
// that could go on.
func readProgress(dir string) (progress, error) {
	content, err := checkfile.Read(filepath.Join(dir, progressName), progressMagic)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, checkfile.ErrCorrupt) {
		return progress{}, errNoCopy
	}
	if err != nil {
		return progress{}, err
	}
	p, err := parseProgress(content)
	if err != nil {
		return progress{}, errNoCopy
	}
	return p, nil
}

// errNoCopy says that there is nothing that a copy could go on from.
var errNoCopy = errors.New("no such copy here")

// incoming is a copy on its way in: what becomes a store of its own, beside that
// of the current state.
type incoming struct {
	v   *Vnode
	dir string
	progress
	hash   resumableHash // of every record up to after
	load   *store.Loader // nil: nothing can be written any more
	kept   []byte        // position that is noted in the directory
	failed error         // it can't go on; Receive may, from what is kept
}

type resumableHash interface {
	hash.Hash
	encoding.BinaryMarshaler
	encoding.BinaryUnmarshaler
}

// Finished implements consensus.Snapshotter.
func (v *Vnode) Finished() (consensus.Image, bool) { return v.dirs.finishedCopy() }

// Receive implements consensus.Snapshotter.
func (v *Vnode) Receive(snapshot consensus.SnapshotID, image consensus.Image) (consensus.Copy, error) {
	if err := v.dirs.receive(image.Index); err != nil {
		return nil, fmt.Errorf("receive copy of group %d at entry %d: %w", v.cfg.Group, image.Index, err)
	}
	c := &incoming{v: v, dir: v.dirs.copy(), progress: progress{snapshot: snapshot, image: image}, hash: sha256.New().(resumableHash)}
	err := c.resume()
	if errors.Is(err, errNoCopy) {
		err = c.begin()
	}
	if err != nil {
		err = errors.Join(err, v.dirs.closeCopy())
		return nil, fmt.Errorf("receive copy of group %d at entry %d: %w", v.cfg.Group, image.Index, err)
	}
	return c, nil
}

// resume takes the copy up where it was left.
func (c *incoming) resume() error {
	p, err := readProgress(c.dir)
	if err != nil {
		return err
	}
	if p.snapshot != c.snapshot || p.image.Index != c.image.Index {
		return errNoCopy
	}
	c.load, err = store.NewLoader(c.dir, c.v.cfg.Disk, p.files)
	if err = errors.Join(err, c.hash.UnmarshalBinary(p.hashed)); err != nil { // nothing that is worth a repair: it is fetched again
		c.v.log.Warn("copy can't go on and begins again", "index", c.image.Index, "err", err)
		return errNoCopy
	}
	c.progress, c.kept = p, p.after
	return nil
}

// begin makes an empty copy in place of what is there.
func (c *incoming) begin() (err error) {
	if err := c.v.dirs.discardCopy(); err != nil {
		return err
	}
	if err := os.Mkdir(c.dir, 0o700); err != nil {
		return err
	}
	c.hash.Reset()
	c.load, err = store.NewLoader(c.dir, c.v.cfg.Disk, nil)
	return err
}

// After implements consensus.Copy.
func (c *incoming) After() []byte { return bytes.Clone(c.after) }

// Write implements consensus.Copy.
func (c *incoming) Write(piece, _ []byte) error {
	if c.failed != nil {
		return c.failed
	}
	if c.v.cfg.Room != nil {
		if err := c.v.cfg.Room(); err != nil {
			return c.fail(err)
		}
	}
	return c.fail(eachRecord(piece, c.after, c.add))
}

// add takes one record. The copy is noted after each file.
func (c *incoming) add(key, value, whole []byte) error {
	if c.load.EndsFile(key) || c.kept == nil {
		if err := c.sync(); err != nil {
			return err
		}
	}
	c.hash.Write(whole)
	c.after = append(c.after[:0], key...)
	return c.load.Add(key, value)
}

// fail notes that the copy can't go on, if err says so.
func (c *incoming) fail(err error) error {
	if err == nil {
		return nil
	}
	c.failed = fmt.Errorf("copy of group %d at entry %d: %w", c.v.cfg.Group, c.image.Index, err)
	return c.failed
}

// sync makes the blocks durable that were written, and notes it.
func (c *incoming) sync() (err error) {
	if c.files, err = c.load.Cut(); c.files == nil || bytes.Equal(c.after, c.kept) {
		return err
	}
	if c.hashed, err = c.hash.MarshalBinary(); err != nil {
		return err
	}
	if err := checkfile.SyncDir(c.dir); err != nil {
		return err
	}
	c.kept = bytes.Clone(c.after)
	return checkfile.Write(filepath.Join(c.dir, progressName), progressMagic, c.append(nil))
}

// Finish implements consensus.Copy.
func (c *incoming) Finish(ctx context.Context, digest []byte) error {
	err := c.failed
	if err == nil {
		err = c.fail(c.complete(ctx, digest))
	}
	if ctx.Err() == nil && errors.Is(err, ErrCorrupt) {
		err = errors.Join(err, c.end(), c.v.dirs.discardCopy())
	}
	return err // after any other one Receive goes on with what is there
}

// complete compares what has come with the digest, makes it last, and gives it its name.
func (c *incoming) complete(ctx context.Context, digest []byte) error {
	if got := c.hash.Sum(nil); !bytes.Equal(got, digest) {
		return corruptf("the copy has digest %x, the original %x", got, digest)
	}
	if err := c.sync(); err != nil { // so that a finished copy says what it is
		return err
	}
	err := errors.Join(c.load.Finish(ctx, c.image.Index), c.end())
	if err == nil {
		err = c.check()
	}
	if errors.Is(err, ErrDamaged) {
		return corruptf("read it back: %v", err)
	} else if err != nil {
		return err
	}
	return c.v.dirs.keep(c.image)
}

// check proves that the copy can be a state: once the log has named it there is no other.
func (c *incoming) check() error {
	s, err := c.v.openState(c.dir, c.image.Index)
	if err != nil {
		return err
	}
	defer s.close()
	if at := s.position().index; at > c.image.Index {
		return corruptf("a copy at entry %d holds entry %d", c.image.Index, at)
	}
	return nil
}

// Close implements consensus.Copy.
func (c *incoming) Close() error {
	var err error
	if c.load != nil && c.failed == nil {
		err = c.sync()
	}
	if err = errors.Join(err, c.end(), c.v.dirs.closeCopy()); err != nil {
		return fmt.Errorf("close copy of group %d: %w", c.v.cfg.Group, err)
	}
	return nil
}

// end gives up what was not synced.
func (c *incoming) end() (err error) {
	if c.load != nil {
		err, c.load = c.load.Close(), nil
	}
	return err
}
