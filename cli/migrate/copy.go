package migrate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// ErrRejected means that Copy has finished, and that some points are in the file of rejected lines.
// From Copy or Verify, it also means that they have left out a field that the source does not return.
var ErrRejected = errors.New("rejected")

const diskCheckInterval = 2 * time.Second

// A copier is the state of Copy. A unit with a rejected line stays out of the checkpoint. Every run
// therefore tries it again, and writes the file of rejected lines anew.
type copier struct {
	*migration
	progress       *progress
	disksChecked   time.Time
	unitRejected   bool // the current unit has a rejected line
	rejectedLines  int64
	rejectedValues int64
	firstReason    string
}

// Copy creates the missing databases, and copies the units that the checkpoint lacks. If it fails or
// is interrupted, the next call continues.
func Copy(ctx context.Context, j Job) error {
	m, err := prepare(ctx, j)
	if err != nil {
		return err
	}
	c := &copier{migration: m}
	if err := c.begin(ctx); err != nil {
		return err
	}

	all, pending := m.totals()
	c.progress = newProgress(j.Log, "Copied", pending)
	p := pipeline[[]line]{
		source:  j.Source,
		process: c.write,
		finish:  func(b *batch, rejected []line) error { return c.finish(ctx, b, rejected) },
	}
	err = p.run(ctx, m.measurements(), m.pending)
	if err := errors.Join(err, m.checkpoint.save()); err != nil {
		return fmt.Errorf("%w; run the same command again to resume", err)
	}

	fmt.Fprintf(j.Out, "Copied %s in %s. %d were copied earlier.\n",
		screen.Count(c.progress.done-c.rejectedValues, "value"), c.progress.elapsed(), all-pending)
	if c.rejectedLines > 0 {
		return fmt.Errorf("%w %s with %s, see %s; the first reason: %s", ErrRejected,
			screen.Count(c.rejectedLines, "point"), screen.Count(c.rejectedValues, "value"), c.rejectedPath(), c.firstReason)
	}
	return m.unreadableError()
}

func (c *copier) rejectedPath() string { return c.Checkpoint + ".rejected" }

// begin does everything that precedes the first write.
func (c *copier) begin(ctx context.Context) error {
	if err := errors.Join(c.obstacles...); err != nil {
		return err
	}
	if err := c.checkDisks(ctx); err != nil {
		return err
	}
	// The plan may have forgotten the units of a dropped super table, which the first write creates again.
	if err := c.checkpoint.save(); err != nil {
		return err
	}
	if err := os.Remove(c.rejectedPath()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the rejected lines of the last run: %w", err)
	}
	for _, p := range c.policies {
		if p.created != "" {
			continue
		}
		if err := c.createDatabase(ctx, p); err != nil {
			return err
		}
	}
	c.nameDefaultPolicy(ctx)
	c.printNotes()
	return nil
}

// write stores a batch, and returns its rejected lines. It may run concurrently.
func (c *copier) write(ctx context.Context, b *batch) (rejected []line, err error) {
	lines := slices.DeleteFunc(b.lines(), func(l line) bool {
		if l.reason != "" {
			rejected = append(rejected, l)
		}
		return l.reason != ""
	})
	more, err := c.writeLines(ctx, b.measurement.policy.database, lines)
	if err != nil {
		return nil, fmt.Errorf("write %s %s: %w", b.measurement.table(), b.unit.days(), err)
	}
	return append(rejected, more...), nil
}

// writeLines returns the lines that the server rejects. Its response only counts them and gives one
// reason, so they are found by bisection. Storing the others again is harmless.
func (c *copier) writeLines(ctx context.Context, database string, lines []line) ([]line, error) {
	if len(lines) == 0 {
		return nil, nil
	}
	texts := make([][]byte, len(lines))
	for i, l := range lines {
		texts[i] = l.text
	}
	rejection, err := c.Client.WriteLines(ctx, database, "ns", bytes.Join(texts, nil))
	if err != nil || rejection.Count == 0 {
		return nil, err
	}
	if rejection.Count >= len(lines) {
		for i := range lines {
			lines[i].reason = rejection.Reason
		}
		return slices.Clone(lines), nil
	}
	first, err := c.writeLines(ctx, database, lines[:len(lines)/2])
	if err != nil {
		return nil, err
	}
	second, err := c.writeLines(ctx, database, lines[len(lines)/2:])
	return append(first, second...), err
}

// finish records a batch that has been acknowledged, as have all earlier ones.
func (c *copier) finish(ctx context.Context, b *batch, rejected []line) error {
	if len(rejected) > 0 {
		c.unitRejected = true
		if err := c.recordRejected(b.measurement.policy.database, rejected); err != nil {
			return fmt.Errorf("write the rejected lines: %w", err)
		}
	}
	if b.last {
		if err := c.bindNewTable(ctx, b.measurement); err != nil {
			return err
		}
		if c.unitRejected {
			c.checkpoint.remove(b.measurement, b.unit)
		} else {
			c.checkpoint.add(b.measurement, b.unit)
		}
		c.unitRejected = false
	}
	c.progress.add(int64(len(b.cells)))
	if time.Since(c.disksChecked) >= diskCheckInterval {
		if err := c.checkDisks(ctx); err != nil {
			return err
		}
		c.disksChecked = time.Now()
	}
	return c.checkpoint.saveIfDue()
}

// bindNewTable adds the super table of m to the checkpoint, if this run has created it.
func (c *copier) bindNewTable(ctx context.Context, m *measurement) error {
	if c.checkpoint.tableCreated(m) != "" {
		return nil
	}
	created, err := c.listSuperTables(ctx, m.policy, m.superTable)
	if err != nil {
		return err
	}
	c.checkpoint.bindTable(m, created[m.superTable])
	return nil
}

// recordRejected appends lines to the file. A comment with the database and the reason precedes them.
func (c *copier) recordRejected(database string, lines []line) error {
	var text bytes.Buffer
	for i, l := range lines {
		reason := printable.Escape(l.reason)
		if i == 0 || l.reason != lines[i-1].reason {
			fmt.Fprintf(&text, "# database %s: %s\n", database, reason)
		}
		text.Write(l.text)
		if c.rejectedLines == 0 {
			c.firstReason = reason
		}
		c.rejectedLines++
		c.rejectedValues += int64(l.values)
	}
	file, err := os.OpenFile(c.rejectedPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(text.Bytes())
	return errors.Join(err, file.Sync(), file.Close())
}
