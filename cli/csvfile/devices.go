package csvfile

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/detect"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// This file finds the child table of a row. A device must not get a second one, because sums would count
// its readings twice.

// device is what follows from tbname and the tags of a row. A file repeats them in many lines.
type device struct {
	name   string // of its child table, if any
	table  uint64 // a hash of name
	tags   uint64 // as in row
	target string // the part of an INSERT before the column list
	list   string // the column list of its last row
	clause string // target and list
	notes  convert.Notes

	contents []detect.Content // during the survey, by field

	key  string  // in csvCodec.devices
	next *device // of the row that has followed its last row
}

// maxDeviceBytes bounds the memory of csvCodec.devices.
const maxDeviceBytes = 64 << 20

// errTwin stops an import, unlike the other errors of deviceOf, which reject a line.
var errTwin = errors.New("the device would get a second one")

func (c *csvCodec) twinAdvice() string {
	if c.ColumnsAs != "" {
		return "use --columns-as tbname, and give each column the name of its table with " + c.header.RenameFlags
	}
	return "add the column tbname with the name of each line's table, or use --set tbname=NAME for a file of one device"
}

// deviceOf returns the device of a row.
func (c *csvCodec) deviceOf(fields []scan.Field) (*device, error) {
	key := c.deviceKey[:0]
	for i := range c.identifying {
		f := &fields[c.identifying[i].field]
		key = append(binary.AppendUvarint(key, uint64(2*len(f.Text)+count(f.Quoted))), f.Text...)
	}
	c.deviceKey = key

	// Most files repeat their devices in one order, and a lookup among many of them misses the CPU's caches.
	previous := c.lastDevice
	d := previous.next
	if d == nil || d.key != string(key) {
		d = c.devices[string(key)]
	}
	if d == nil {
		var err error
		if d, err = c.addDevice(string(key), fields); err != nil {
			return nil, err
		}
	}
	previous.next, c.lastDevice = d, d
	return d, nil
}

// addDevice adds the device of a row to c.devices.
func (c *csvCodec) addDevice(key string, fields []scan.Field) (*device, error) {
	d, err := c.readDevice(fields, false)
	// If tbname selects the table, the spaces of a tag make no second device, so --raw-text may keep them.
	keepsTags := c.given.RawText && !c.derivesName
	hasPadding := func(b source) bool { return fields[b.field].IsPadded() && (!b.isTag || !keepsTags) }
	if slices.ContainsFunc(c.identifying, hasPadding) {
		// Spaces belong to the tags only if the table has such a series.
		if err != nil || !c.children.has(d) {
			d, err = c.readDevice(fields, true)
		}
	}
	if err == nil && c.derivesName {
		err = c.checkTwin(d, fields)
	}
	if err != nil {
		return nil, err
	}

	if c.surveying {
		d.contents = make([]detect.Content, len(c.header.Texts))
		c.children.noteName(d)
	}

	const overhead = 256
	c.deviceBytes += len(key) + 2*len(d.target) + len(c.shape.list) + len(d.contents) + overhead
	if c.deviceBytes > maxDeviceBytes {
		clear(c.devices)
		c.deviceBytes = 0
	}
	d.key, c.devices[key] = key, d
	return d, nil
}

func (c *csvCodec) readDevice(fields []scan.Field, trims bool) (_ *device, err error) {
	d := &device{notes: convert.Notes{Trimmed: trims}}
	var labels []schemaless.Label
	var names, literals []string
	for _, b := range c.identifying {
		f := fields[b.field]
		if trims {
			f = f.Trim()
		}
		v, err := c.cells.Value(&d.notes, f, &b.Column)
		if err != nil {
			return nil, fieldError{b.Name, err}
		}
		if b.Name == convert.Tbname {
			d.name = strings.Clone(v.Text)
			continue
		}
		names, literals = append(names, quoteName(b.Name)), append(literals, v.SQL())
		if !v.IsNull() {
			labels = append(labels, schemaless.Label{Name: b.Name, Value: plainText(v)})
		}
	}

	tags := strings.Join(literals, ",")
	if c.derivesName {
		// This is the table that line protocol would use for these tags.
		if d.name, err = schemaless.TableName(c.Table.Name, labels); err != nil {
			return nil, fmt.Errorf("%w: %s", err, scan.EncodingAdvice)
		}
	} else {
		d.tags = xxhash.Sum64String(tags)
	}
	d.table = xxhash.Sum64String(d.name)

	target := " " + c.Table.String()
	if c.schema.super {
		if names == nil { // USING needs a tag
			names, tags = []string{quoteName(c.schema.columns[len(c.schema.columns)-1].Name)}, "NULL"
		}
		child := sql.TableName{Database: c.Table.Database, Name: d.name}
		target = " " + child.String() + " USING" + target + " (" + strings.Join(names, ",") + ") TAGS (" + tags + ")"
	}
	d.target = target
	return d, nil
}

// plainText formats v without the quotes and exponents of SQL. It is part of the names of child tables.
func plainText(v col.Value) string {
	switch v.Type.Storage() {
	case col.StoreBytes:
		return v.Text
	case col.StoreFloats:
		return strconv.FormatFloat(v.Float, 'f', -1, 8*v.Type.Width())
	}
	return v.SQL()
}

// children describes the child tables that exist before an import. The keys are values of device.table.
type children struct {
	names map[uint64]bool
	// named holds the tables that a user has named, by the name that the file would derive from their tags.
	named map[uint64]string
	// unread holds those tables by their names in lower case, if the account may not read their tags.
	unread map[string]string
	unsure bool // a new device may be one of unread

	inFile  map[uint64]bool // the names that a line of the file has
	recased []string        // new names in the file, each of which exists in lower case
}

// noteName records the name of a device in the file.
func (e *children) noteName(d *device) {
	switch {
	case e.inFile[d.table]:
	case e.names[d.table]:
		e.inFile[d.table] = true
	case e.names[xxhash.Sum64String(strings.ToLower(d.name))]:
		e.inFile[d.table] = true
		e.recased = append(e.recased, d.name)
	}
}

// checkCase returns an error if a new name in the file may mean an existing table. SQL stores the name FT01 as ft01, unless
// it is in backquotes. A file that has both names means two tables.
func (e *children) checkCase() error {
	for _, name := range e.recased {
		if lower := strings.ToLower(name); !e.inFile[xxhash.Sum64String(lower)] {
			return fmt.Errorf("the table %s exists, and with the name %q %w: write tbname in lower case, or create the other table in SQL",
				quoteName(lower), name, errTwin)
		}
	}
	return nil
}

func (e *children) has(d *device) bool { return e.names[d.table] || e.named[d.table] != "" }

// checkTwin returns an error if only a table that a user has named has the tags of d. Tags need not be
// unique, so that table may or may not be the device.
func (c *csvCodec) checkTwin(d *device, fields []scan.Field) error {
	e := &c.children
	if e.names[d.table] {
		return nil
	}
	if name := e.named[d.table]; name != "" {
		return fmt.Errorf("the table %s has the same tags, and %w", quoteName(name), errTwin)
	}
	for _, b := range c.identifying {
		if name := e.unread[strings.ToLower(strings.TrimSpace(fields[b.field].Text))]; name != "" {
			return fmt.Errorf("the table %s is named like its tag %s, and %w", quoteName(name), b.Name, errTwin)
		}
	}
	e.unsure = e.unsure || len(e.unread) > 0
	return nil
}

// fetchChildren sets c.children. It needs only INSERT, and finds more with READ.
func (c *csvCodec) fetchChildren(ctx context.Context) error {
	e := &c.children
	*e = children{names: map[uint64]bool{}, named: map[uint64]string{}, unread: map[string]string{}, inFile: map[uint64]bool{}}
	listNames := fmt.Sprintf("SELECT table_name FROM information_schema.ins_tables WHERE db_name = %s AND stable_name = %s",
		quoteText(c.Table.Database), quoteText(c.Table.Name))
	if c.derivesName {
		err := c.fetchTags(ctx)
		if refusal, ok := errors.AsType[*client.Error](err); !ok || refusal.Code != errcode.Denied {
			return err
		}
	}

	return c.eachResultRow(ctx, listNames, func(cells []any) {
		name := client.Text(cells[0])
		e.names[xxhash.Sum64String(name)] = true
		if isDerived := len(name) == len("t_")+32 && strings.HasPrefix(name, "t_"); c.derivesName && !isDerived {
			e.unread[strings.ToLower(name)] = name
		}
	})
}

func (c *csvCodec) fetchTags(ctx context.Context) error {
	tags := c.schema.columns[len(c.schema.columns)-c.schema.tags:]
	items := []string{convert.Tbname}
	for _, tag := range tags {
		items = append(items, quoteName(tag.Name))
	}
	statement := fmt.Sprintf("SELECT TAGS %s FROM %s", strings.Join(items, ", "), c.Table)

	return c.eachResultRow(ctx, statement, func(cells []any) {
		name := client.Text(cells[0])
		c.children.names[xxhash.Sum64String(name)] = true

		var all, inFile []schemaless.Label
		for i, tag := range tags {
			if cells[i+1] == nil {
				continue
			}
			label := schemaless.Label{Name: tag.Name, Value: c.tagText(cells[i+1], tag)}
			all = append(all, label)
			if slices.ContainsFunc(c.identifying, func(b source) bool { return b.Name == tag.Name }) {
				inFile = append(inFile, label)
			}
		}
		if own, _ := schemaless.TableName(c.Table.Name, all); own != name { // tags that give no name make no twin
			derived, _ := schemaless.TableName(c.Table.Name, inFile)
			c.children.named[xxhash.Sum64String(derived)] = name
		}
	})
}

// tagText returns plainText for a cell of a result.
func (c *csvCodec) tagText(cell any, tag col.Column) string {
	text := client.Text(cell)
	if tag.Type.Storage() == col.StoreBytes {
		return text
	}
	cells := convert.CellReader{Times: c.times}
	cells.Times.Format = ""
	if v, err := cells.Value(&convert.Notes{}, scan.Field{Text: text}, &tag); err == nil {
		return plainText(v)
	}
	return text
}

func (j *Job) eachResultRow(ctx context.Context, statement string, visit func([]any)) error {
	rows, err := j.Client.Stream(ctx, statement)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		visit(rows.Row())
	}
	return rows.Err()
}
