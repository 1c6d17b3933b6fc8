package csvfile

import (
	"context"
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/detect"
	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file lets an existing table grow, as it does for collectors: by new columns, and by longer VARCHARs.

// addColumns adds the new columns in c.bindings to the table.
func (c *csvCodec) addColumns(ctx context.Context) error {
	for _, b := range c.bindings {
		if !b.isNew {
			continue
		}
		statement := fmt.Sprintf("ALTER TABLE %s ADD COLUMN %s", c.Table, sql.Declare(b.Column))
		if !c.DryRun {
			if _, err := c.Client.Exec(ctx, statement); err != nil {
				return fmt.Errorf("%s: %w", statement, err)
			}
		}
		fmt.Fprintf(c.Log, "%s;\n", statement)
	}
	return nil
}

// fitTexts sets the length of each stored VARCHAR in c.bindings to hold the texts of the file, and at least
// to its length in stored. It does not alter the table.
func (c *csvCodec) fitTexts(stored map[int]binding) {
	for i, b := range c.bindings {
		if b.isNew || b.Type != col.TypeVarchar {
			continue
		}
		c.bindings[i].Length = stored[b.field].Length
		if longest := c.evidence.Profiles[b.field].MaxBytes; longest > stored[b.field].Length {
			c.bindings[i].Length = detect.VarcharLength(longest)
		}
	}
}

// widenTable alters the table from the lengths in stored to those in c.bindings. If the host refuses,
// the column keeps its length, and only the lines that exceed it are rejected.
func (c *csvCodec) widenTable(ctx context.Context, stored map[int]binding) error {
	for i, b := range c.bindings {
		if b.isNew || b.Length == stored[b.field].Length {
			continue
		}
		kind := "COLUMN"
		if b.isTag {
			kind = "TAG"
		}
		statement := fmt.Sprintf("ALTER TABLE %s MODIFY %s %s", c.Table, kind, sql.Declare(b.Column))
		var err error
		if !c.DryRun {
			_, err = c.Client.Exec(ctx, statement)
		}
		refusal, refused := errors.AsType[*client.Error](err)
		switch {
		case err == nil:
			fmt.Fprintf(c.Log, "%s;\n", statement)
		case refused && refusal.Code == errcode.NotWider: // another client has widened it meanwhile
		case refused && !refusal.Temporary():
			c.bindings[i] = stored[b.field]
			fmt.Fprintf(c.Log, "Warning: longer texts need %s, which failed: %s\n", statement, screen.Printable(err.Error()))
		default:
			return fmt.Errorf("%s: %w", statement, err)
		}
	}
	return nil
}
