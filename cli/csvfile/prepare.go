package csvfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/detect"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file holds the steps before an import stores its first line. A flag that does not fit the file
// should fail here, because misread rows are hard to remove.

// database holds the properties of the target database.
type database struct {
	precision col.Precision
	oldest    time.Time      // that KEEP allows; zero if KEEP exceeds the range of time.Duration
	now       time.Time      // by the host's clock
	zone      *time.Location // in which INSERT reads a time without an offset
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
	if db.now, err = j.fetchNow(ctx); err != nil {
		return db, err
	}
	const maxMinutes = 290 * 365 * 24 * 60
	if minutes := create.Options.KeepMinutes[2]; minutes <= maxMinutes {
		db.oldest = db.now.Add(-time.Duration(minutes) * time.Minute)
	}
	db.zone, err = ClusterZone(ctx, j.Client)
	return db, err
}

// ClusterZone returns the cluster's time zone, or its present offset if this machine does not know the zone.
// The name of the result is a valid --timezone.
func ClusterZone(ctx context.Context, c *client.Client) (*time.Location, error) {
	rows, err := c.Query(ctx, "SELECT TIMEZONE()")
	if err != nil {
		return nil, err
	}
	var text string // such as "Europe/Berlin (CET, +0100)"
	if len(rows.Data) == 1 && len(rows.Data[0]) == 1 {
		text = rows.Text(0, 0)
	}

	name, _, _ := strings.Cut(text, " (")
	present, err := time.Parse(" -0700)", text[max(0, strings.LastIndex(text, " ")):])
	if err != nil {
		return nil, errors.New("SELECT TIMEZONE() has an unknown result: upgrade tnode")
	}
	if zone, err := convert.ParseZone(name); err == nil && zone != time.Local {
		return zone, nil
	}
	return convert.ParseZone(present.Format("-07:00"))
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
	return convert.ParseTime(rows.Text(0, 0), time.UTC)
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

	if m.Syntax == scan.LineProtocol {
		m.setZone(detect.StatedZone{})
		m.times.DefaultUnit = time.Nanosecond
		m.Format.Delimiter = cmp.Or(m.Format.Delimiter, ',') // of the rejected lines
		m.codec = &lineCodec{importer: m}
		if err := m.survey(ctx, allLines, nil); err != nil {
			return "", err
		}
		if err := m.checkSurvey(); err != nil {
			return "", err
		}
		if err := m.checkConflicts(ctx); err != nil {
			return "", err
		}
		return m.fetchFirstCreated(ctx)
	}

	c := newCSVCodec(m)
	err = c.prepareTable(ctx)
	return c.schema.created, err
}

// setZone sets m.times from the flags, and from what the header says about the zone.
func (m *importer) setZone(stated detect.StatedZone) {
	m.zone = stated
	m.times = convert.TimeReader{
		Format: m.TimeFormat, Zone: cmp.Or(m.Zone, stated.Zone, time.UTC), Rival: stated.Zone, Now: m.db.now,
		Precision: m.db.precision, DefaultUnit: m.db.precision.Unit(), AllowUnlikely: m.AllowUnlikelyTimes,
	}
	if m.Zone == nil && stated.Zone == nil {
		m.times.Rival = m.db.zone
	}
	m.cells.Times = m.times
}

// newCSVCodec sets m.codec, with a reading that follows only the flags.
func newCSVCodec(m *importer) *csvCodec {
	m.Format, m.merges = m.given, false
	m.cells = convert.CellReader{Nulls: m.Nulls, Trues: m.True, Falses: m.False}
	m.setZone(detect.StatedZone{})
	if m.Syntax == scan.Taos {
		m.cells.Nulls = append([]string{"NULL"}, m.Nulls...)
		m.Format.RawText = true
	}
	m.cells.Format = m.Format
	c := &csvCodec{importer: m, reading: detect.Reading{DecimalComma: m.given.DecimalComma}}
	m.codec = c
	return c
}

func (c *csvCodec) prepareTable(ctx context.Context) error {
	s, err := c.fetchSchema(ctx)
	if err == nil {
		return c.useTable(ctx, s)
	}
	if _, _, findErr := c.findTable(ctx); !errors.Is(findErr, errNoTable) {
		return err
	}
	if !c.Create {
		return fmt.Errorf("%w; --create creates a missing table from the file", err)
	}

	if err := c.createTable(ctx); err != nil || c.DryRun {
		return err
	}
	if s, err = c.fetchSchema(ctx); err != nil {
		return err
	}
	if s.super && createStatement(c.Table, s) == createStatement(c.Table, c.schema) {
		c.schema = s
		return nil
	}
	// Another client has created the table meanwhile.
	*c = *newCSVCodec(c.importer)
	c.codec = c
	return c.useTable(ctx, s)
}

// useTable binds the file to the existing table.
func (c *csvCodec) useTable(ctx context.Context, s schema) error {
	if err := c.bindHeader(ctx, s); err != nil {
		return err
	}
	if err := c.checkTags(); err != nil {
		return err
	}

	// The survey assumes that each VARCHAR can be widened.
	stored := map[int]binding{}
	for i, b := range c.bindings {
		stored[b.field] = b
		if b.Type == col.TypeVarchar {
			c.bindings[i].Length = convert.MaxVarcharBytes
		}
	}
	c.splitBindings()
	if s.super {
		if err := c.fetchChildren(ctx); err != nil {
			return fmt.Errorf("list the child tables of %s: %w", c.Table, err)
		}
	}
	doubt, err := c.check(ctx)
	if err != nil || doubt != nil && !c.DryRun {
		return cmp.Or(err, doubt)
	}
	c.fitTexts(stored)

	// The table is altered last, so that a file that fails a check leaves the table unchanged.
	defer c.splitBindings()
	if err := c.addColumns(ctx); err != nil || doubt != nil {
		return cmp.Or(err, doubt)
	}
	return c.widenTable(ctx, stored)
}

// createTable infers the table and prints its statement. It runs the statement unless this is a dry run.
func (c *csvCodec) createTable(ctx context.Context) error {
	if err := c.bindHeader(ctx, emptySchema()); err != nil {
		return err
	}
	if err := c.markNewTags(); err != nil {
		return err
	}
	c.splitBindings()
	doubt, err := c.check(ctx)
	if err != nil {
		return err
	}
	if c.schema, err = c.inferredSchema(); err != nil {
		return err
	}
	c.splitBindings()

	statement := createStatement(c.Table, c.schema)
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

// bindHeader sets c.header, c.schema and c.bindings.
func (c *csvCodec) bindHeader(ctx context.Context, s schema) (err error) {
	c.schema = s
	if err := c.readHeaders(ctx); err != nil {
		return fmt.Errorf("read the header of %s: %w", c.in.name, err)
	}
	if c.bindings, err = c.header.bind(s); err != nil {
		return fmt.Errorf("match the header of %s with %s: %w", c.in.name, c.Table, err)
	}
	return c.presetTypes()
}

// readHeaders sets c.files and c.header.
func (c *csvCodec) readHeaders(ctx context.Context) error {
	finder := detect.LayoutFinder{Flags: c.Flags, Delimiter: c.given.Delimiter, Times: c.times, Key: c.keyName()}
	var layouts []detect.Layout
	for i, file := range c.in.files {
		var l detect.Layout
		r, err := c.openReader(ctx, i, int64(c.SkipLines), nil)
		if err == nil {
			l, err = finder.Find(r)
		}
		if err != nil && len(c.in.files) > 1 {
			err = fmt.Errorf("%s: %w", file.Name, err)
		}
		if err != nil {
			return err
		}
		layouts = append(layouts, l)
	}

	all, files, err := detect.JoinHeaders(layouts, c.Flags, &c.cells, c.schema.columns[c.schema.key:])
	if err != nil {
		return err
	}
	c.files, c.Format.Delimiter = files, files[0].Delimiter
	c.cells.Format = c.Format
	c.setZone(all.Zone)
	if c.header, err = newFieldList(all, c.Options, c.schema); err != nil || c.Split == nil {
		return err
	}
	return c.prepareSplit(ctx)
}

// check decides the reading and the types of new columns, and returns an error if the file must not be
// imported. doubt is that of inferTypes.
func (c *csvCodec) check(ctx context.Context) (doubt, err error) {
	if err := c.decideReading(ctx); err != nil {
		return nil, err
	}
	if err := c.children.checkCase(); err != nil {
		return nil, c.refuse(err)
	}
	c.summary.unsure = c.children.unsure
	isUntyped := map[int]bool{}
	for _, b := range c.bindings {
		isUntyped[b.field] = b.Type == col.TypeNull
	}
	if doubt, err = c.inferTypes(); err != nil {
		return nil, err
	}
	c.splitBindings()
	c.printAssumptions()

	// The survey has converted neither the values of untyped columns, nor a repeated time whose order it had
	// yet to see. Numbers add nothing to the summary, but texts, times and omitted NULLs can.
	omitsNulls := c.isWide || c.ColumnsAs != "" && c.markers().Count > 0
	isIncomplete := slices.ContainsFunc(c.bindings, func(b binding) bool { return isUntyped[b.field] && (!b.Type.Numeric() || omitsNulls) })
	if doubt == nil && (isIncomplete || c.repeats) {
		if err := c.survey(ctx, allLines, nil); err != nil {
			return nil, err
		}
	}

	if err := c.checkSurvey(); err != nil || doubt != nil {
		return doubt, err
	}
	if err := c.checkConflicts(ctx); err != nil || c.conflict != nil {
		return nil, err
	}
	return nil, c.checkDevices()
}
