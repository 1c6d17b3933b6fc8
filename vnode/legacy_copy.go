package vnode

import (
	"bytes"
	"context"
	"iter"
	"maps"
	"path/filepath"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/vnode/legacy"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// A copy has the old form below level.Files, and while its sender has an old store. The receiver
// tells by the first key, so two hosts need not agree on the level.

// dump is a store.Dump or a legacyDump.
type dump interface {
	Bytes() uint64
	Walk(ctx context.Context, after []byte, do func(key, value []byte) error) error
	Close()
}

// loader is a store.Loader or a legacy.Loader.
type loader interface {
	EndsFile(key []byte) bool
	Add(key, value []byte) error
	Cut() (kept []byte, err error)
	Finish(ctx context.Context, index id.Index) error
	Close() error
}

// newLoader makes the loader of a copy whose first or last noted key is given.
func (c *incoming) newLoader(key, kept []byte) (loader, error) {
	if legacy.IsCopy(key) {
		return legacy.NewLoader(c.dir, c.v.cfg.Disk, kept)
	}
	return store.NewLoader(c.dir, c.v.cfg.Disk, kept)
}

// admit prepares for the next pair of a copy.
func (c *incoming) admit(key, value []byte) error {
	if len(c.after) == 0 {
		load, err := c.newLoader(key, nil)
		if err != nil {
			return err
		}
		c.load = load // the one before holds nothing
	}
	if c.v.cfg.wayBackIsOpen() && !legacy.IsKnown(key, value) {
		return c.v.cfg.WayBack.Close("a copy shows that the cluster's level has risen")
	}
	return nil
}

var legacyProgressMagic = checkfile.Magic{'T', 'A', 'R', 'C', 'O', 'P', 'Y', '4'}

// readLegacyProgress is what the copy of an older program is of. A finished one can be installed;
// another one begins again.
func readLegacyProgress(dir string) (progress, error) {
	content, err := checkfile.Read(filepath.Join(dir, progressName), legacyProgressMagic)
	d := decoder{src: content}
	d.take(len(consensus.SnapshotID{}))
	image := consensus.Image{Index: id.Index(d.uint64()), Term: id.Term(d.uvarint()), Record: d.bytes()}
	if err != nil || d.err != nil {
		return progress{}, errNoCopy
	}
	return progress{image: image}, nil
}

// dump opens the state for a copy.
func (s *state) dump() dump {
	view, at := s.view(), s.cfg.Level()
	if at.Has(level.Files) && !view.HasLegacy() {
		return view.Dump()
	}
	d := &legacyDump{Dump: view.Dump(), old: s.takeover.report().LeftBytes, kept: s.cfg.kept(s.position(), Range{}), stop: func() {}}
	d.p.r, d.p.b.width = *newReader(view), s.cfg.window(s.position())
	// Older programs know no joined series. Erasures are by series, and prove that none is left.
	d.fold = !at.Has(level.Files) && !hasAny(view.Records, keyErased)
	d.encoder = legacy.Encoder{Config: s.cfg.legacy(), Places: at.Has(level.Restored), Records: view.Records, Pack: d.pack}
	return d
}

// legacyDump gives a view in the old form.
type legacyDump struct {
	*store.Dump        // of the same view, which it closes
	old         uint64 // bytes that it does not count
	kept        Range
	fold        bool // all series of a table become one
	tables      map[store.Series]*Table
	p           packer
	encoder     legacy.Encoder

	// The walk under way. To begin again for each piece would read a long table again and again.
	next       func() (key, value []byte, ok bool)
	stop       func()
	after      []byte // the last key that was taken
	key, value []byte // the pair behind it, if it was read
	err        error
}

func (d *legacyDump) Bytes() uint64 { return d.Dump.Bytes() + d.old }

func (d *legacyDump) Close() {
	d.stop()
	d.p.r.close()
	d.Dump.Close()
}

func (d *legacyDump) Walk(_ context.Context, after []byte, do func(key, value []byte) error) error {
	if d.next == nil || d.err != nil || !bytes.Equal(after, d.after) {
		d.stop()
		d.after, d.key, d.err = bytes.Clone(after), nil, nil
		d.next, d.stop = iter.Pull2(d.pairs)
	}
	for {
		if d.key == nil {
			if d.key, d.value, _ = d.next(); d.key == nil {
				return d.err
			}
		}
		if err := do(d.key, d.value); err != nil {
			return err
		}
		d.after, d.key = d.key, nil
	}
}

func (d *legacyDump) pairs(yield func(key, value []byte) bool) {
	if d.err = d.listSeries(); d.err != nil {
		return
	}
	d.p.b.schema = nil // a walk that was given up may have left rows
	d.p.b.stamps.reset()
	d.err = d.encoder.Walk(d.after, func(key, value []byte) error {
		if d.fold && key[0] == keyJoined || yield(key, value) {
			return nil
		}
		return errEnough
	})
}

func (d *legacyDump) listSeries() error {
	if d.tables != nil {
		return nil
	}
	c, _, err := loadCatalog(d.encoder.Records)
	if err != nil {
		return err
	}
	d.tables = map[store.Series]*Table{}
	for _, t := range slices.AppendSeq(c.all(), maps.Values(c.hidden)) {
		for i, of := range appendSeries(nil, d.encoder.Records, t.id) {
			if i == 0 || !d.fold {
				d.tables[of] = t
			}
		}
	}
	d.encoder.Series = slices.Sorted(maps.Keys(d.tables))
	return nil
}

func (d *legacyDump) pack(of store.Series, emit func(*store.Block) error) error {
	t, r := d.tables[of], &d.p.r
	if schema := t.Schema(); schema != r.schema {
		r.want(schema, schema.liveColumns())
	}
	d.p.b.begin(of, r.schema, emit)
	r.feedFrom(t)
	r.feeds = slices.DeleteFunc(r.feeds, func(f seriesFeed) bool { return !d.fold && f.of != of })
	if err := r.start(d.kept); err != nil {
		return err
	}
	return d.p.drain()
}
