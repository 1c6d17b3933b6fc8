package op

import (
	"cmp"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file has the checks of a statement that do not depend on the existing tables: whether its names
// and column types are valid. The functions are pure.

// Check checks the names and columns that a statement creates. The decoder has checked
// those of Alter, ExtendStables and MergeStable.
func Check(op Op) error {
	switch op := op.(type) {
	case CreateStable:
		return cmp.Or(catalog.CheckColumns(op.Columns, op.Tags), catalog.CheckName(op.Name))
	case CreateTable:
		return cmp.Or(catalog.CheckColumns(op.Columns, nil), catalog.CheckName(op.Name))
	case CreateChild:
		return catalog.CheckName(op.Name)
	case Dated: // wraps another statement with its HLC timestamp
		return Check(op.Op)
	}
	return nil
}

// Check returns an error if the alteration is invalid for any table.
func (op Alter) Check() error {
	err := fault.ErrBadStatement
	if op.Convert && !op.ToDouble() {
		return err
	}
	switch op.Action {
	case sql.AlterAdd, sql.AlterModify:
		err = catalog.CheckColumn(op.Column)
	case sql.AlterDrop:
		err = nil
	case sql.AlterRename:
		err = catalog.CheckColumnName(op.NewName)
	}
	return cmp.Or(err, catalog.CheckName(op.Name), catalog.CheckColumnName(op.Column.Name))
}
