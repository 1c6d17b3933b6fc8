package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// survey is what is known of the garbage in files.
type survey struct {
	garbage map[*file]int64 // bytes; nil: nobody has looked
	index   id.Index        // as of this entry
	tight   bool            // the disk was so
	ended   time.Time
	took    time.Duration
	idle    *generation // with it nothing was left to do
}

const (
	// surveyEvery is how often files are looked through for rows that have grown old, and
	// tightSurveyEvery that on a tight disk.
	surveyEvery      = time.Hour
	tightSurveyEvery = 10 * time.Second
	// surveyRests is how many times as long as a survey took there is no other: it reads every
	// index, a thousandth of the store or more.
	surveyRests = 10
	// mergeSpare is what a merge that frees nothing leaves free beside twice Disk.Needed: a
	// segment of the log.
	mergeSpare = 64 << 20
)

// Compact replaces damaged files, removes those that are too old, sweeps and merges, until nothing is
// worth it. Run calls it. One store of a host works at a time.
func (s *Store) Compact(ctx context.Context) error {
	d := s.cfg.Disk
	for more := true; more; {
		select {
		case d.merging <- struct{}{}:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		p := newPacer(ctx, d.tight.Load)
		renewed, failed := s.renewOne(p)
		compacted, err := s.compactOnce(p)
		more = renewed || compacted
		err = errors.Join(failed, err, s.removeDead(ctx)) // the next step may need the room
		<-d.merging
		if err != nil {
			return err
		}
	}
	return nil
}

// compactOnce takes the most urgent step, if there is one. Nobody else takes files away.
func (s *Store) compactOnce(p *pacer) (did bool, err error) {
	s.Lock()
	files, saved := s.files, s.saved
	s.Unlock()
	tight := s.cfg.Disk.tight.Load()
	look := s.survey.isDue(saved, tight)
	if len(files) == 0 || s.survey.idle == saved && !look {
		return false, nil
	}
	s.survey.idle = nil
	catalog, err := s.cfg.Catalog(saved.records)
	if err != nil {
		return false, err
	}
	oldest, _ := catalog.Kept()
	if gone := slices.DeleteFunc(slices.Clone(files), func(f *file) bool { return f.last >= oldest }); len(gone) > 0 {
		return true, s.replace(gone, &writer{}, nil)
	}
	if look {
		if err := s.survey.take(files, catalog, saved.index, tight, p); err != nil {
			return false, fmt.Errorf("look for garbage: %w", err)
		}
	}
	files, release := s.choose(files, saved, tight)
	if files == nil {
		return false, nil
	}
	defer release()
	return true, s.merge(files, catalog, saved, p)
}

// merge writes the rows that exist of some files of one window again, the oldest file first.
func (s *Store) merge(files []*file, catalog Catalog, saved *generation, p *pacer) error {
	w := s.newWriter(fileInfo{window: files[0].window, born: files[0].born, swept: saved.index})
	w.limit = math.MaxInt64 // fewer files, or merges would never end
	r := newReader(nil, slices.SortedFunc(slices.Values(files), byFirst)).around(saved.losses)
	defer r.Close()
	r.sequential = true
	of, err := r.after(0)
	for err == nil && of != 0 {
		if err = catalog.Pack(r, of, func(b *Block) error { return cmp.Or(w.add(b), p.step()) }); err == nil {
			of, err = r.after(of)
		}
	}
	if err == nil {
		err = w.cut()
	}
	if err != nil {
		return fmt.Errorf("merge %d files: %w", len(files), errors.Join(err, w.discard()))
	}
	return s.replace(files, w, nil)
}

// choose picks the most urgent sweep or merge for which there is room, and reserves that.
func (s *Store) choose(all []*file, saved *generation, tight bool) (files []*file, release func()) {
	type job struct {
		files          []*file
		garbage, spare int64
	}
	d := s.cfg.Disk
	plenty := 2*int64(d.Needed()) + mergeSpare
	var sweep job
	if f := s.survey.dirtiest(all, tight); f != nil {
		sweep = job{files: []*file{f}, garbage: s.survey.garbage[f]}
	}
	jobs := []job{
		sweep,
		{files: chooseMerge(all, d.fileBytes(), s.number.Load()), spare: plenty},
		{files: chooseMerge(all, min(d.fileBytes(), mergeMost*smallFile), s.number.Load())}, // a tight disk makes many small files
	}
	if jobs = slices.DeleteFunc(jobs, func(j job) bool { return j.files == nil }); len(jobs) == 0 {
		s.survey.idle = saved
	}
	for _, j := range jobs {
		if d.lingering.Load() > 0 && slices.ContainsFunc(j.files, func(f *file) bool { return f.users.Load() > 1 }) {
			j.spare = plenty // who reads them may take hours: until then nothing is freed
		}
		if release, err := d.reserve(sizeOf(j.files)-j.garbage+overhead, j.spare); err == nil {
			return j.files, release
		}
	}
	return nil, nil
}

func (v *survey) isDue(saved *generation, tight bool) bool {
	switch rested := time.Since(v.ended); {
	case v.garbage == nil, tight && !v.tight:
		return true
	case saved.garbage > v.index:
		return tight || v.took < time.Second/surveyRests || rested >= surveyRests*v.took
	default:
		return saved.index > v.index && (rested >= surveyEvery || tight && rested >= tightSurveyEvery)
	}
}

// take looks through the indexes of all files.
func (v *survey) take(files []*file, catalog Catalog, index id.Index, tight bool, p *pacer) error {
	found, began := map[*file]int64{}, time.Now()
	oldest, width := catalog.Kept()
	r := newReader(nil, files)
	defer r.Close()
	for i, f := range files {
		expired := Span{From: math.MinInt64, To: oldest}
		if f.last-2*width < oldest && !tight { // it will soon go as a whole
			expired.To = math.MinInt64
		}
		var all, dead float64
		err := r.files[i].each(0, func(_ int, b *Block) error {
			erased, err := catalog.Garbage(b, f.swept)
			all, dead = all+float64(b.Size), dead+float64(max(erased, b.Share(expired)))
			return cmp.Or(err, p.step())
		})
		if err != nil && !errors.Is(err, ErrDamaged) { // the file is marked, and the others have their turn
			return err
		}
		if err == nil && dead > 0 {
			found[f] = int64(float64(f.size) * (dead / all))
		}
	}
	*v = survey{garbage: found, index: index, tight: tight, ended: time.Now(), took: time.Since(began)}
	return nil
}

// dirtiest is the file that frees most for what has to be written; nil if none is worth it.
func (v *survey) dirtiest(files []*file, tight bool) (best *file) {
	share := func(f *file) float64 { return float64(v.garbage[f]) / float64(f.size) }
	for _, f := range files {
		if worthSweeping(f.size, v.garbage[f], tight) && !f.damaged.Load() && (best == nil || share(f) > share(best)) {
			best = f
		}
	}
	return best
}

// What goes into which file. Everything here is pure.

// windowOf is the window of a timestamp.
func windowOf(ts, width int64) Span {
	from := ts - (ts%width+width)%width
	return Span{From: from, To: min(from, math.MaxInt64-width) + width}
}

// windowsAtOnce bounds the files of one flush, each of which costs a sync. Who loads ten years at
// once gets the smaller windows in one file; KEEP sweeps such a file instead of removing it.
const windowsAtOnce = 8

// intoWindows sorts blocks into the windows where they end, and keeps their order.
func intoWindows(blocks []*Block, width int64) []*run {
	sizes := map[Span]int{}
	for _, b := range blocks {
		sizes[windowOf(b.Last, width)] += b.Size
	}
	largest := slices.SortedFunc(maps.Keys(sizes), func(a, b Span) int {
		return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a.From, b.From))
	})
	runs := make([]*run, min(len(largest), windowsAtOnce))
	for i := range runs {
		runs[i] = &run{window: largest[i]}
	}
	if len(largest) > len(runs) {
		runs[len(runs)-1].window = Span{}
	}
	for _, b := range blocks {
		r := runs[len(runs)-1]
		if i := slices.Index(largest[:len(runs)], windowOf(b.Last, width)); i >= 0 {
			r = runs[i]
		}
		r.blocks, r.bytes = append(r.blocks, b), r.bytes+int64(b.Size)+entryBytes
	}
	return runs
}

const (
	// mergeLeast is how many neighbours make a merge while their window is written, mergeMost
	// how many one takes.
	mergeLeast = 6
	mergeMost  = 32
	// smallFile is what smaller files count as: they are not worth tiers.
	smallFile = 256 << 10
	// coldAfter is after how many files that were made for others a window counts as complete.
	coldAfter = 64
)

// chooseMerge picks files to become one of at most limit bytes; nil if none should. They are of one
// window and neighbours in age, so rows that came in order stay in order. newest is the highest
// number that a file has.
func chooseMerge(files []*file, limit int64, newest uint64) (best []*file) {
	files = slices.SortedFunc(slices.Values(files), func(a, b *file) int {
		return cmp.Or(cmp.Compare(a.window.From, b.window.From), cmp.Compare(a.window.To, b.window.To), byAge(a, b))
	})
	for len(files) > 0 {
		n, cold := 0, true
		for ; n < len(files) && files[n].window == files[0].window; n++ {
			cold = cold && files[n].number+coldAfter <= newest
		}
		for i := range n {
			if some := worthMerging(files[i:min(n, i+mergeMost)], limit, cold); len(some) > len(best) {
				best = some
			}
		}
		files = files[n:]
	}
	return best
}

func byAge(a, b *file) int {
	return cmp.Or(cmp.Compare(a.born, b.born), cmp.Compare(a.number, b.number))
}

// worthMerging is the longest start of some files that is worth a merge. Each byte gets into a
// file four times as large, which bounds how often it is written; in a complete window, where it
// is the last time, a third larger is enough.
func worthMerging(files []*file, limit int64, cold bool) (some []*file) {
	var bytes, sum, largest int64
	for i, f := range files {
		if bytes += f.size; bytes > limit || f.damaged.Load() {
			break
		}
		sum, largest = sum+max(f.size, smallFile), max(largest, f.size, smallFile)
		if i+1 >= mergeLeast && 4*largest <= sum || cold && 4*largest <= 3*sum {
			some = files[:i+1]
		}
	}
	return some
}

// worthSweeping reports whether a file is to be written again without so much garbage.
func worthSweeping(size, garbage int64, tight bool) bool {
	return 4*garbage >= size || tight && 100*garbage >= size
}

// Share is about how many bytes of a block are of rows in a span.
func (b *Block) Share(span Span) int {
	if !span.meets(b.First, b.Last) {
		return 0
	}
	inside := uint64(min(b.Last, span.To-1) - max(b.First, span.From))
	return int(float64(b.Size) * ((float64(inside) + 1) / (float64(uint64(b.Last-b.First)) + 1)))
}
