package csvfile

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file builds the table for --create from the survey.
// A field without values gets no column, because any type could be wrong for the next file.

const createdKey = "ts" // the name of the timestamp

// preset gives a new column its type before the survey. inferTypes sets the length of a text.
func (b *binding) preset(t col.Type) {
	b.Type, b.Length = t, t.Width()
	if t == col.TypeVarchar {
		b.Length = convert.MaxVarcharBytes
	}
}

// presetTypes applies --text and --split to the new columns.
func (c *csvCodec) presetTypes() error {
	for _, name := range c.Text {
		fields, err := c.header.Find("--text", []string{name})
		if err != nil && c.splitter == nil { // a file need not have every signal
			return err
		}
		for i, b := range c.bindings {
			if b.Type == col.TypeNull && slices.Contains(fields, b.field) {
				c.bindings[i].preset(col.TypeVarchar)
			}
		}
	}
	if c.splitter != nil {
		c.splitter.presetTypes(c.bindings)
	}
	return nil
}

// inferTypes sets the types of the new columns in c.bindings, and removes those without values. It does
// not alter the table. If doubt is not nil, the types should not be used without the user's decision.
func (c *csvCodec) inferTypes() (doubt, err error) {
	c.bindings = slices.DeleteFunc(c.bindings, func(b binding) bool {
		return b.isNew && !b.isTag && c.evidence.Profiles[b.field].IsEmpty()
	})
	for i, b := range c.bindings {
		switch p := &c.evidence.Profiles[b.field]; {
		case !b.isNew:
		case !c.Create || b.Name == convert.Tbname:
			return nil, fmt.Errorf("match the header of %s with %s: %w", c.in.name, c.Table, c.header.noColumn(c.schema, b.field))
		case b.Type == col.TypeVarchar:
			c.bindings[i].Column = p.TextColumn(b.Name)
		case b.Type == col.TypeNull:
			c.bindings[i].Column = p.Column(b.Name)
			if err := p.Doubt(&c.cells); err != nil && doubt == nil {
				doubt = fmt.Errorf("cannot infer the type of column %s: %w; to store the column as text, use --text %[1]s", b.Name, err)
			}
		}
	}
	return doubt, nil
}

// placeholderTag is the tag of a table without devices. InfluxQL, PromQL and streams read only super tables.
var placeholderTag = col.Column{Name: fit.PlaceholderTag, Type: col.TypeNChar, Length: 1}

// emptySchema is the schema of a table before --create adds the columns of the file.
func emptySchema() schema {
	key := col.Column{Name: createdKey, Type: col.TypeTimestamp, Length: col.TypeTimestamp.Width()}
	return newSchema([]col.Column{key}, []col.Column{placeholderTag})
}

// markNewTags turns the bindings that --tags, --set and --columns-as name into tags of a new table.
func (c *csvCodec) markNewTags() error {
	fields, err := c.header.Find("--tags", c.Tags)
	if err != nil {
		return err
	}
	found := 0
	for i, b := range c.bindings {
		isNamed := slices.Contains(fields, b.field)
		if b.isNew && (isNamed || slices.Contains(c.header.addedTags, b.field)) {
			c.bindings[i].isTag = true
			c.bindings[i].preset(col.TypeVarchar)
			found += count(isNamed)
		}
	}
	if found < len(fields) {
		return errors.New("--tags must not name tbname, the time, a skipped column, or one column twice")
	}
	return nil
}

// inferredSchema returns the schema that has the new columns in c.bindings.
func (c *csvCodec) inferredSchema() (schema, error) {
	columns := []col.Column{c.schema.columns[c.schema.key]}
	var tags []col.Column
	for _, b := range c.bindings {
		switch {
		case !b.isNew:
		case b.isTag:
			tags = append(tags, b.Column)
		default:
			columns = append(columns, b.Column)
		}
	}
	if len(columns) == 1 {
		return c.schema, fmt.Errorf("cannot create %s: the file has no values besides the time and the tags", c.Table)
	}
	if len(tags) == 0 {
		tags = []col.Column{placeholderTag}
	}
	return newSchema(columns, tags), nil
}

// checkTags returns an error if --tags or another flag names a tag that is none of the existing table.
func (c *csvCodec) checkTags() error {
	fields, err := c.header.Find("--tags", c.Tags)
	for _, b := range c.bindings {
		// As a column, the value of a flag would not keep two devices apart.
		isFromFlag := b.isNew && b.Name != convert.Tbname && slices.Contains(c.header.addedTags, b.field)
		if (slices.Contains(fields, b.field) || isFromFlag) && !b.isTag {
			return fmt.Errorf("%s exists, and %s is not one of its tags: import into a new table, or add the tag with ALTER STABLE",
				c.Table, b.Name)
		}
	}
	return err
}

// createStatement returns the statement that creates a super table with the schema s.
func createStatement(table sql.TableName, s schema) string {
	list := func(columns []col.Column) string {
		texts := make([]string, len(columns))
		for i, c := range columns {
			texts[i] = sql.Declare(c)
		}
		return strings.Join(texts, ", ")
	}
	firstTag := len(s.columns) - s.tags
	return fmt.Sprintf("CREATE STABLE IF NOT EXISTS %s (%s) TAGS (%s)", table, list(s.columns[s.key:firstTag]), list(s.columns[firstTag:]))
}
