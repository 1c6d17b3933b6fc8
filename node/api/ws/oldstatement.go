package ws

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/api"
)

// This file implements the requests that only the older statement API has. That API sends the name, the
// tags and the rows of a table separately:
//
//	[set_table_name] ─▶ [set_tags] ─▶ bind ─▶ add_batch ─▶ the next table, or exec
//
// A bind may also have a column for every placeholder, including the name and the tags. That is what
// JDBC's and Go's standard interfaces send.

var errNoTable = &sql.Error{Code: errcode.Invalid, Text: "Invalid parameters: set the table name and then its tags before binding rows"}

// boundTable is the table that the next bind refers to.
type boundTable struct {
	name   string
	tags   []col.Value // never modified, because earlier binds share it
	charge api.Charge
}

func (t *boundTable) reset() {
	t.name, t.tags = "", nil
	t.charge.Release()
}

// executeOld performs a request on a statement that has been prepared.
func (c *conn) executeOld(ctx context.Context, s *statement, req *request, out *response) error {
	switch req.Action {
	case "set_table_name":
		return s.table.setName(req.Args.Name)
	case "set_tags":
		return s.setTags(req, &out.charge)
	case "bind":
		return s.bindColumns(req)
	case "get_col_fields", "get_tag_fields":
		return c.describeFields(ctx, s, req.Action == "get_tag_fields", out)
	case "stmt_num_params":
		out.NumParams = len(s.prepared.Params)
	case "stmt_get_param":
		if req.Args.Index < 0 || req.Args.Index >= len(s.prepared.Params) {
			return errBindCount
		}
		param := &s.prepared.Params[req.Args.Index]
		out.Index, out.DataType, out.Length = req.Args.Index, param.Type, param.DisplayLength()
	}
	return nil // add_batch has nothing to do, because every bind is part of the batch
}

// setName selects a table. It discards the tags of another table.
func (t *boundTable) setName(name string) error {
	if name == t.name {
		return nil
	}
	t.reset()
	if err := t.charge.Add(len(name)); err != nil {
		return err
	}
	t.name = name
	return nil
}

func (s *statement) setTags(req *request, scratch *api.Charge) error {
	t, name := &s.table, s.table.name
	t.reset()
	if err := t.setName(name); err != nil {
		return err
	}

	data, decode := req.payload, decodeBlock
	if data == nil {
		data, decode = req.Args.Tags, decodeJSONTags
		if err := scratch.Add(jsonValueFactor * len(data)); err != nil {
			return err
		}
	}
	count := s.prepared.Count(sql.ParamTag)
	if err := t.charge.Add(len(data) + count*valueBytes); err != nil {
		return err
	}

	columns, rows, err := decode(data, count)
	if err != nil {
		return err
	}
	if rows == 0 || len(columns) != count {
		return errBindCount
	}

	tags := make([]col.Value, count)
	for i := range tags {
		if tags[i], err = columns[i].next(); err != nil {
			return err
		}
	}
	t.tags = tags
	return nil
}

func (s *statement) bindColumns(req *request) error {
	name, tags, extraBytes := s.table.name, s.table.tags, s.table.charge.Bytes()
	data, decode := req.payload, decodeBlock
	if data == nil {
		data, decode = req.Args.Columns, decodeJSONColumns
		extraBytes += jsonValueFactor * len(data)
	}
	return s.bind(data, extraBytes, func(data []byte, emit rowFunc) error {
		columns, rows, err := decode(data, len(s.prepared.Params))
		if err != nil {
			return err
		}
		return emitColumns(s.prepared, name, tags, columns, rows, emit)
	})
}

// emitColumns calls emit for each row of columns. Placeholders without a column get name and tags.
func emitColumns(p *sql.Prepared, name string, tags []col.Value, columns []valueReader, rows int, emit rowFunc) (err error) {
	complete := len(columns) == len(p.Params)
	if !complete && len(columns) != p.Count(sql.ParamColumn) {
		return errBindCount
	}

	values := make([]col.Value, len(p.Params))
	targets := make([]*col.Value, 0, len(columns))
	for i, param := range p.Params {
		switch {
		case complete || param.Kind == sql.ParamColumn:
			targets = append(targets, &values[i])
		case param.Kind == sql.ParamTable && name != "":
			values[i] = col.Value{Type: col.TypeVarchar, Text: name}
		case param.Kind == sql.ParamTag && len(tags) > 0:
			values[i], tags = tags[0], tags[1:]
		default:
			return errNoTable
		}
	}

	tableVaries := len(columns) > p.Count(sql.ParamColumn)
	for row := range rows {
		for i, target := range targets {
			if *target, err = columns[i].next(); err != nil {
				return err
			}
		}
		if err := emit(values, row == 0 || tableVaries); err != nil {
			return err
		}
	}
	return nil
}

// describeFields describes the tags, or the columns that the next bind must have.
func (c *conn) describeFields(ctx context.Context, s *statement, ofTags bool, out *response) (err error) {
	p := s.prepared
	if s.table.name != "" {
		if p, err = p.ResolveFor(s.table.name, c.schemaFunc(ctx, s)); err != nil {
			return err
		}
	}
	if !p.Typed() {
		return &sql.Error{
			Code: errcode.Invalid,
			Text: "Invalid parameters: the types of the placeholders are unknown: they need an INSERT whose table name is set",
		}
	}
	hasTable := s.table.name != "" || s.table.tags != nil
	out.Fields = describeParams(p, func(kind sql.ParamKind) bool {
		if ofTags {
			return kind == sql.ParamTag
		}
		return kind == sql.ParamColumn || !hasTable
	})
	s.described = true
	return nil
}
