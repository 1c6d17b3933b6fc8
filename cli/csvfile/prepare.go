package csvfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file holds the steps before an import stores its first line. A flag that does not fit the file
// should fail here, because misread rows are hard to remove.

// database holds the properties of the target database.
type database struct {
	precision sql.Precision
	keep      time.Duration // zero if it exceeds the range of time.Duration
	now       time.Time     // by the host's clock
}

// fetchDatabase needs any right in the database.
func (j *Job) fetchDatabase(ctx context.Context) (db database, err error) {
	rows, err := j.Client.Query(ctx, "SHOW CREATE DATABASE "+quoteName(j.Table.Database))
	if err != nil {
		return db, err
	}
	if len(rows.Data) != 1 || len(rows.Data[0]) < 2 {
		return db, errors.New("SHOW CREATE DATABASE has an unknown result: upgrade tnode")
	}
	parsed, err := sql.Parse(rows.Text(0, 1))
	create, ok := parsed.(*sql.CreateDatabase)
	if err != nil || !ok {
		return db, fmt.Errorf("database %s has unknown options: upgrade tnode", j.Table.Database)
	}
	db.precision = create.Options.Precision
	const maxMinutes = 290 * 365 * 24 * 60
	if minutes := create.Options.KeepMinutes[2]; minutes <= maxMinutes {
		db.keep = time.Duration(minutes) * time.Minute
	}
	db.now, err = j.fetchNow(ctx)
	return db, err
}

// fetchNow returns the cluster's time.
func (j *Job) fetchNow(ctx context.Context) (time.Time, error) {
	rows, err := j.Client.Query(ctx, "SELECT NOW()")
	if err != nil {
		return time.Time{}, err
	}
	if len(rows.Data) != 1 || len(rows.Data[0]) != 1 {
		return time.Time{}, errors.New("SELECT NOW() has an unknown result: upgrade tnode")
	}
	return parseTime(rows.Text(0, 0), time.UTC)
}

// fetchFirstCreated returns the creation time of the oldest super table, or "" if there is none. It
// identifies the target of line protocol. The creation time of the database would need SYSINFO.
func (j *Job) fetchFirstCreated(ctx context.Context) (string, error) {
	rows, err := j.Client.Query(ctx, fmt.Sprintf(
		"SELECT create_time FROM information_schema.ins_stables WHERE db_name = %s ORDER BY create_time LIMIT 1",
		quoteText(j.Table.Database)))
	if err != nil || len(rows.Data) == 0 {
		return "", err
	}
	return rows.Text(0, 0), nil
}

// prepare sets m.codec, and creates the table if necessary. It returns the identity of the target.
func (m *importer) prepare(ctx context.Context) (created string, err error) {
	if m.db, err = m.fetchDatabase(ctx); err != nil {
		return "", err
	}
	m.times = timeReader{
		format: m.TimeFormat, zone: cmp.Or(m.Zone, time.UTC), now: m.db.now,
		precision: m.db.precision, defaultUnit: m.db.precision.Unit(), allowUnlikely: m.AllowUnlikelyTimes,
	}

	if m.Syntax == LineProtocol {
		m.times.defaultUnit = time.Nanosecond
		c := &lineCodec{importer: m}
		m.codec = c
		if err := c.checkContexts(ctx); err != nil {
			return "", err
		}
		if err := m.probe(ctx); err != nil {
			return "", err
		}
		return m.fetchFirstCreated(ctx)
	}

	m.cells = cellReader{format: m.Format, times: m.times, nulls: m.Nulls}
	if m.Syntax == Taos {
		m.cells.nulls = append([]string{"NULL"}, m.Nulls...)
	}
	c := &csvCodec{importer: m}
	m.codec = c
	err = c.prepareTable(ctx)
	return c.schema.created, err
}

func (c *csvCodec) prepareTable(ctx context.Context) error {
	if !c.Create {
		return c.useTable(ctx)
	}
	_, _, err := c.findTable(ctx)
	if errors.Is(err, errNoTable) {
		err = c.createTable(ctx)
		if c.DryRun {
			return err
		}
	}
	if err != nil {
		return err
	}
	return c.useTable(ctx)
}

// useTable binds the file to the existing table.
func (c *csvCodec) useTable(ctx context.Context) error {
	s, err := c.fetchSchema(ctx)
	if err != nil {
		if _, _, findErr := c.findTable(ctx); errors.Is(findErr, errNoTable) {
			return fmt.Errorf("%w; --create creates a missing table from the file", err)
		}
		return err
	}

	if err := c.readHeader(ctx, s.columns[s.key:]); err != nil {
		return err
	}
	if err := c.setSchema(ctx, s); err != nil {
		return err
	}
	if err := c.checkTags(); err != nil {
		return err
	}

	stored := slices.Clone(c.bindings)
	if err := c.fitTexts(ctx); err != nil {
		return err
	}
	if err := c.readOrder(ctx); err != nil {
		return err
	}
	if err := c.probe(ctx); err != nil {
		return err
	}

	// The table is altered last, so that a file that fails a check leaves the table unchanged.
	if err := c.addColumns(ctx); err != nil {
		return err
	}
	return c.widenTable(ctx, stored)
}

// createTable infers the table and prints its statement. It runs the statement unless this is a dry run.
func (c *csvCodec) createTable(ctx context.Context) error {
	if err := c.readHeader(ctx, []sql.Column{{Name: createdKey}}); err != nil {
		return err
	}
	s, doubt, err := c.inferSchema(ctx)
	if err != nil {
		return err
	}

	if err := c.setSchema(ctx, s); err != nil {
		return err
	}
	if err := c.readOrder(ctx); err != nil {
		return err
	}
	if err := c.probe(ctx); err != nil {
		return err
	}

	statement := createStatement(c.Table, s)
	if _, err := sql.Parse(statement); err != nil {
		return fmt.Errorf("cannot create %s: %w", c.Table, err)
	}
	if c.DryRun {
		fmt.Fprintf(c.Log, "%s;\n", statement)
		return doubt
	}
	if doubt != nil {
		return doubt
	}

	if _, err := c.Client.Exec(ctx, statement); err != nil {
		return fmt.Errorf("create %s: %w", c.Table, err)
	}
	fmt.Fprintf(c.Log, "%s;\n", statement)
	return nil
}

// readHeader sets c.header. columns is the argument of selectTime.
func (c *csvCodec) readHeader(ctx context.Context, columns []sql.Column) error {
	r, err := c.openReader(ctx)
	if err != nil {
		return err
	}
	if err := c.parseHeader(r, columns); err != nil {
		return fmt.Errorf("read the header of %s: %w", c.in.name, err)
	}
	return nil
}

func (c *csvCodec) parseHeader(r *reader, columns []sql.Column) error {
	source := r
	if c.Header != "" {
		source = newReader(strings.NewReader(c.Header), c.headerFormat(), CSV)
	}
	names, err := source.next()
	if errors.Is(err, io.EOF) {
		return errors.New("the file is empty")
	}
	if err != nil {
		return err
	}

	first, err := r.next()
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if c.Header == "" {
		if err := checkDelimiter(names, first, c.Format.Delimiter, c.Syntax); err != nil {
			return err
		}
	}

	if c.header, err = newHeader(names, c.Options); err != nil {
		return err
	}
	if err := c.header.selectTime(columns, first.fields); err != nil {
		return err
	}
	return c.header.checkNames()
}

// headerFormat returns the format of --header, which may have commas or the delimiter of the file.
func (c *csvCodec) headerFormat() Format {
	if strings.IndexByte(c.Header, c.Format.Delimiter) >= 0 {
		return c.Format
	}
	return Format{Delimiter: ','}
}

// probe returns an error if no line is valid, or if --time-format has day and month in the wrong order.
// The lines of the first twelve days of each month would then be stored at wrong times. probe reads only
// as far as necessary.
func (m *importer) probe(ctx context.Context) error {
	var firstFault, swapped error
	valid := false
	orderKnown := !strings.Contains(m.TimeFormat, "%m")
	err := m.eachRecord(ctx, func(rec record) (bool, error) {
		r := m.newRow(rec)
		if r.fault != nil && firstFault == nil {
			firstFault = r.describeFault()
		}
		if errors.Is(r.fault, errSwapped) && swapped == nil {
			swapped = r.describeFault()
		}
		// A day above 12 cannot be a month, so it proves the order.
		if r.hasTime && m.db.precision.Time(r.time).In(m.times.zone).Day() > 12 {
			orderKnown = true
		}
		valid = valid || r.fault == nil
		return !valid || !orderKnown, nil
	})

	switch {
	case err != nil:
		return err
	case swapped != nil && !orderKnown:
		return fmt.Errorf("cannot import %s: %w", m.in.name, swapped)
	case firstFault != nil && !valid:
		return m.nothingValid(firstFault)
	}
	return nil
}

func (m *importer) nothingValid(firstFault error) error {
	return fmt.Errorf("cannot import any line of %s: %w", m.in.name, firstFault)
}
