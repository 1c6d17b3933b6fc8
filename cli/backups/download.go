package backups

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/backup"
)

// This file downloads one vgroup, and reuses the days that are already on disk. For example, Monday
// and Tuesday are on disk, and a row of Tuesday has changed since. The request lists the digests of
// both days. The host responds with its list of days, and the rows of Tuesday only.
//
// A day is the rows whose timestamps lie in one UTC day.
// The response is a sequence of parts (checksummed sections): one for the vgroup, and then one for
// each day that is sent. All state belongs to one call of fetch.

// errTruncated reports that a download ended early.
var errTruncated = errors.New("connection lost (if the host is running, see its log for the cause)")

// storeFunc writes one file of a backup. name is the name that the file has in a backup directory.
type storeFunc func(name string, write func(io.Writer) error) error

// waitNoticeDelay is how long a request may take before the wait is reported.
const waitNoticeDelay = 2 * time.Second

// reportWait prints a notice unless stop is called within waitNoticeDelay. It prints nothing after
// stop has returned.
func (t *Tool) reportWait(s backup.Shard) (stop func()) {
	printed := make(chan struct{})
	timer := time.AfterFunc(waitNoticeDelay, func() {
		defer close(printed)
		t.printf("%s, vgroup %d: waiting for a host to send it", s.Database, s.Group)
	})
	return func() {
		if !timer.Stop() {
			<-printed
		}
	}
}

// fetch downloads and verifies a vgroup. The host omits the days that are listed in existing.
func (t *Tool) fetch(ctx context.Context, s backup.Shard, existing dayIndex, put storeFunc) (backup.PartSummary, error) {
	known := existing.known(s)
	post := t.client.Post
	if t.noRetry {
		post = t.client.PostOnce
	}

	stop := t.reportWait(s)
	resp, err := post(ctx, fmt.Sprintf("/api/v1/backup/%d", s.Group), known.Append(nil))
	stop()
	if err != nil {
		return backup.PartSummary{}, err
	}
	defer resp.Close()

	d := &download{from: bufio.NewReaderSize(resp, 64<<10), existing: existing, known: known.Digests}
	d.progress = func(p backup.PartSummary) {
		p.Rows -= d.unchanged
		t.progress(p, d.isSent)
	}
	err = put(vgroupFileName(s.Group), func(to io.Writer) (err error) {
		d.group, err = copyPart(to, d.from, d.progress)
		return err
	})
	if err != nil {
		return d.group, err
	}

	// The vgroup's own part comes first in the response, and lists the days to store.
	d.sums = backup.NewSums(d.group)
	for _, days := range splitDays(d.group.Days, maxFileDays) {
		if err := d.storeFile(ctx, dayFileName(s.Group, days), days, put); err != nil {
			existing.ledger.saveInterrupted(ctx)
			return d.group, err
		}
		if err := existing.ledger.add(ctx, d.sums, days); err != nil {
			return d.group, err
		}
	}
	if err := existing.ledger.finish(ctx, d.sums); err != nil {
		return d.group, err
	}
	if t.seals() {
		d.group.SumsHash = d.sums.Hash()
	}

	if d.unchanged > 0 {
		t.printf("%s (%s unchanged)", partSummary(d.group), formatRows(d.unchanged))
	} else {
		t.printf("%s", partSummary(d.group))
	}
	return d.group, nil
}

// download is the state of one call of fetch.
type download struct {
	from     io.Reader // the host's answer
	existing dayIndex
	known    backup.DigestSet // the days that the answer leaves out
	progress func(backup.PartSummary)

	group     backup.PartSummary // the vgroup's part, plus the totals of the days stored so far
	sums      backup.Sums        // of that part and those days
	unchanged uint64             // rows that were not sent
}

func (d *download) isSent(day backup.Day) bool { return !d.known[day.Digest] }

// storeFile stores a day file, unless it already exists with exactly these days.
func (d *download) storeFile(ctx context.Context, name string, days []backup.Day, put storeFunc) error {
	if slices.Equal(d.existing.files[name], days) && !slices.ContainsFunc(days, d.isSent) {
		for _, day := range days {
			d.addDay(d.existing.days[day].PartSummary)
			d.unchanged += day.Rows
		}
		return nil
	}
	return put(name, func(to io.Writer) error {
		for _, day := range days {
			if err := d.writeDay(ctx, to, day); err != nil {
				return err
			}
		}
		return nil
	})
}

// writeDay writes the part of a day, from the host's answer or from the file that has it.
func (d *download) writeDay(ctx context.Context, to io.Writer, day backup.Day) (err error) {
	var p backup.PartSummary
	if _, exists := d.existing.days[day]; exists && d.known[day.Digest] {
		d.unchanged += day.Rows
		p, err = d.existing.copyDay(ctx, to, day)
	} else {
		p, err = copyPart(to, d.from, func(p backup.PartSummary) { d.progress(d.group.AddDay(p)) })
	}
	if err == nil && p.Day != day {
		err = fmt.Errorf("%w: the rows of %s do not match the host's list of days", backup.ErrCorrupt, day)
	}
	if err == nil {
		d.addDay(p)
	}
	return err
}

func (d *download) addDay(p backup.PartSummary) {
	d.group = d.group.AddDay(p)
	if p.Sum != nil { // a backup without a seal does not know that of a trusted day
		d.sums.AddDay(p)
	}
}

// copyPart copies and checks the next part of a host's answer.
func copyPart(to io.Writer, from io.Reader, progress func(backup.PartSummary)) (backup.PartSummary, error) {
	out := &errWriter{to: to}
	p, err := backup.ReadPart(io.TeeReader(from, out), func(_ backup.Frame, p backup.PartSummary) error {
		progress(p)
		return nil
	})
	switch {
	case out.err != nil:
		return p, fmt.Errorf("write backup: %w", out.err)
	case err != nil:
		return p, fmt.Errorf("%w: %w", errTruncated, err)
	}
	return p, nil
}

// errWriter is a writer that keeps its first error, to distinguish write errors from read errors.
type errWriter struct {
	to  io.Writer
	err error
}

// Write implements io.Writer.
func (w *errWriter) Write(b []byte) (n int, err error) {
	if w.err == nil {
		n, w.err = w.to.Write(b)
	}
	return n, w.err
}
