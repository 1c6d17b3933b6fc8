package csvfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file stores the rows of a file in batches. A batch is the lines between two checkpoints. Its rows are
// grouped by table, because naming a table costs the host as much as many rows.

var errTooManyRejects = fmt.Errorf("the import has stopped, because its rejected lines exceed %d MiB", maxCompressedRejectBytes>>20)

const (
	requestBytes = sql.MaxStatement / 2 // a request ends with the row that reaches this size

	// A batch ends when it fills a request, and its tables have tableRows rows on average. It also ends
	// at either maximum.
	tableRows     = 100
	maxBatchRows  = 100_000
	maxBatchBytes = 16 << 20

	retryTimeout = time.Minute
	retryPause   = 200 * time.Millisecond

	// maxCompressedRejectBytes keeps a small compressed file from filling the disk with rejected lines.
	maxCompressedRejectBytes = 256 << 20
)

// batch holds converted lines. Its memory serves the next batch too.
type batch struct {
	rows   []row
	groups map[uint64]int // by row.table and row.signal, the index in sizes
	sizes  []int          // the valid rows of each group
	order  []*row
}

// sendAll stores the batches after the checkpoint. It sends one request at a time, so that the later of
// two lines with the same timestamp wins.
func (m *importer) sendAll(ctx context.Context) (err error) {
	r, b := &pass{importer: m}, &batch{groups: map[uint64]int{}}
	for r.offset() < m.out.Offset { // a header among these lines applies to the lines after them
		if b.rows, err = r.readLine(ctx, b.rows[:0]); err != nil {
			return err
		}
	}

	defer func() { m.sending = false }()
	m.sending = true
	for r.offset() < m.in.size {
		if m.in.compressed && m.out.OutputBytes > maxCompressedRejectBytes {
			return fmt.Errorf("%w: see %s; to import the file anyway, decompress it first", errTooManyRejects, m.out.file.Name())
		}
		if err := m.readBatch(ctx, r, b); err != nil {
			return err
		}
		if err := m.store(client.WithChanges(ctx, &m.changes.Changes), b.sendOrder()); err != nil {
			return err
		}
		if m.out.Table == "" { // line protocol has found an empty database
			if m.out.Table, err = m.fetchFirstCreated(ctx); err != nil {
				return err
			}
		}
		if err := m.commit(b.rows, r); err != nil {
			return err
		}
	}
	return nil
}

// readBatch replaces the rows of b with those of the next lines.
func (m *importer) readBatch(ctx context.Context, r *pass, b *batch) (err error) {
	b.rows, b.sizes, m.encoded = b.rows[:0], b.sizes[:0], m.encoded[:0]
	clear(b.groups)
	start, listBytes := r.offset(), 0
	isFull := func() bool {
		size := len(m.encoded) + listBytes
		worthSending := size >= requestBytes && len(b.rows) >= tableRows*len(b.sizes)
		return worthSending || len(b.rows) >= maxBatchRows || r.offset()-start+int64(size) >= maxBatchBytes
	}

	for r.offset() < m.in.size && !isFull() {
		first := len(b.rows)
		if b.rows, err = r.readLine(ctx, b.rows); err != nil {
			return err
		}
		for i := first; i < len(b.rows); i++ {
			row := &b.rows[i]
			if row.fault != nil {
				continue
			}
			if row.omittedNull { // it has a column list of its own
				listBytes += len(row.clause)
			}
			// Line protocol keeps its order, in which the first value of a field decides its type.
			b.add(row, (row.table+row.signal)*uint64(count(m.Syntax != scan.LineProtocol)))
		}
	}
	return nil
}

// add assigns r to the group with the given key.
func (b *batch) add(r *row, key uint64) {
	group, known := b.groups[key]
	if !known {
		group = len(b.sizes)
		b.groups[key], b.sizes = group, append(b.sizes, 0)
	}
	r.group = int32(group)
	b.sizes[group]++
}

// sendOrder returns the valid rows by group, and within a group by line. It destroys b.sizes.
func (b *batch) sendOrder() []*row {
	total := 0
	for group, size := range b.sizes {
		b.sizes[group] = total
		total += size
	}
	b.order = append(b.order[:0], make([]*row, total)...)
	for i := range b.rows {
		if r := &b.rows[i]; r.fault == nil {
			b.order[b.sizes[r.group]] = r
			b.sizes[r.group]++
		}
	}
	return b.order
}

// store sends rows, and sets the faults of those that the host rejects. If the host does not name them,
// store finds them by bisection.
func (m *importer) store(ctx context.Context, rows []*row) error {
	for len(rows) > 0 {
		n, clause := 0, ""
		m.request = m.request[:0]
		for ; n < len(rows) && len(m.request) < requestBytes; n++ {
			if rows[n].clause != clause {
				clause = rows[n].clause
				m.request = append(m.request, clause...)
			}
			m.request = append(m.request, rows[n].values...)
		}

		fault, err := m.codec.send(ctx, rows[:n], m.request)
		switch {
		case fault == nil:
		case n == 1:
			rows[0].fault = fault
		default:
			if err = m.store(ctx, rows[:n/2]); err == nil {
				err = m.store(ctx, rows[n/2:n])
			}
		}
		if err != nil {
			return err
		}
		rows = rows[n:]
	}
	return nil
}

// insert runs an idempotent INSERT. The client retries it too, but not if any text in it contains
// the word NOW or TODAY.
func (m *importer) insert(ctx context.Context, statement string) error {
	for start := time.Now(); ; {
		_, err := m.Client.Exec(ctx, statement)
		if !errors.Is(err, client.ErrUnknownOutcome) || time.Since(start) > retryTimeout || loop.Pause(ctx, retryPause) != nil {
			return err
		}
	}
}

// commit records the rejected lines of a stored batch, and moves the checkpoint past it.
func (m *importer) commit(rows []row, read *pass) error {
	o := m.out
	w := csvformat.Writer{Format: csvformat.Format(m.Format), Bytes: o.pending}
	write := func(line, fileNumber, file, reason, text string) {
		w.Plain(line)
		if len(m.in.files) > 1 {
			w.Plain(fileNumber)
			w.Text(file)
		}
		w.Text(reason)
		w.Text(text)
		w.EndRecord()
	}

	var previous scan.Line
	for i := range rows {
		r := &rows[i]
		if r.fault == nil {
			o.Rows++
			continue
		}
		o.Rejected++
		if o.Rejected == 1 {
			write("line", "file_number", "file", "reason", "text")
		}
		text := strings.TrimRight(r.text, "\r\n")
		if r.line == previous { // with --columns-as, a line has many rows
			text = ""
		}
		file := cmp.Or(r.line.File, &m.in.files[0].File)
		write(strconv.FormatInt(r.line.Number, 10), strconv.Itoa(file.Index+1), file.Name, r.fault.Error(), text)
		previous = r.line
	}

	o.pending, o.Changed = w.Bytes, m.changes.Values
	o.Offset, o.Lines = read.offset(), read.reader.Lines
	o.progress("%d%%: %d lines, %d rejected", 100*o.Offset/m.in.size, o.Rows, o.Rejected)
	return o.commit()
}
