package op

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// ExtendStables creates and widens several super tables, all or none.
type ExtendStables struct {
	Tables   []Extension // in ascending order of name
	Numbered             // the change of Tables[i] has the number Number+i
}

// An Extension creates a super table unless it exists. Without Create, it adds or widens the columns and
// tags of a super table, if that exists; see catalog.Schema.Extend.
type Extension struct {
	Name          string
	Create        bool
	Columns, Tags []col.Column
}

// Check returns an error if the statement is invalid for any catalog.
func (op ExtendStables) Check() error {
	for i, x := range op.Tables {
		if i > 0 && x.Name <= op.Tables[i-1].Name {
			return fmt.Errorf("%w: super table %s is out of order", fault.ErrBadStatement, x.Name)
		}
		if err := x.check(); err != nil {
			return err
		}
	}
	return nil
}

func (x Extension) check() error {
	switch err := catalog.CheckName(x.Name); {
	case err != nil:
		return err
	case x.Create && len(x.Tags) == 0:
		return fmt.Errorf("%w: super table %s has no tags", fault.ErrBadStatement, x.Name)
	case x.Create:
		return catalog.CheckColumns(x.Columns, x.Tags)
	}
	for _, c := range slices.Concat(x.Columns, x.Tags) {
		if err := catalog.CheckColumn(c); err != nil {
			return err
		}
	}
	return nil
}

func (op ExtendStables) append(dst []byte) []byte {
	dst = appendNumbered(dst, op.Numbered)
	dst = binary.AppendUvarint(dst, uint64(len(op.Tables)))
	for _, x := range op.Tables {
		dst = unpack.AppendPrefixed(dst, x.Name)
		dst = unpack.AppendBool(dst, x.Create)
		dst = catalog.AppendColumns(dst, x.Columns)
		dst = catalog.AppendColumns(dst, x.Tags)
	}
	return dst
}

func decodeExtendStables(d *unpack.Reader) (op ExtendStables) {
	op.Numbered = decodeNumbered(d)
	for n := d.ListLen(5); n > 0 && d.Err() == nil; n-- {
		op.Tables = append(op.Tables, Extension{
			Name:    catalog.DecodeName(d),
			Create:  d.Byte() != 0,
			Columns: catalog.DecodeColumns(d, catalog.MaxColumns),
			Tags:    catalog.DecodeColumns(d, catalog.MaxTags),
		})
	}
	if op.Check() != nil {
		d.Invalid("invalid extension of super tables")
	}
	return op
}
