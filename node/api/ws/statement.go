package ws

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file implements prepared statements (stmt2):
//
//	init ─▶ prepare ─▶ bind, once or more ─▶ exec ─▶ result, for a query ─▶ close
//	                     ▲                     │
//	                     └─────────────────────┘
//
// exec writes the bound values into the statement's text, and runs that like any other statement.

var (
	errNoStatement = errors.New("stmt2 is nil")
	errNotBound    = errors.New("the statement is not prepared, or has no bound values")
)

// statement is a prepared statement.
type statement struct {
	prepared *sql.Prepared // nil until prepare succeeds
	database string        // the default database at that time
	bindings [][]byte      // the payloads of the binds since the last exec
	result   uint64        // the result of the last exec, until the client asks for it

	preparedCharge, bindingsCharge api.Charge
}

func (s *statement) unbind() {
	s.bindings = nil
	s.bindingsCharge.Release()
}

func (s *statement) close() {
	s.unbind()
	s.prepared = nil
	s.preparedCharge.Release()
}

func (c *conn) newStatement(out *response) error {
	if len(c.statements) >= maxStatements {
		return fmt.Errorf("the connection has %d prepared statements: close those that are no longer needed", maxStatements)
	}
	c.lastID++
	empty := api.Charge{Stream: c.stream}
	out.StmtID, c.statements[c.lastID] = c.lastID, &statement{preparedCharge: empty, bindingsCharge: empty}
	return nil
}

// executeOnStatement performs a request that names a statement.
func (c *conn) executeOnStatement(ctx context.Context, req *request, out *response) error {
	s := c.statements[req.Args.StmtID]
	switch {
	case s == nil:
		return errNoStatement
	case req.Action == "stmt2_prepare":
		return c.prepare(ctx, s, req.Args.SQL, out)
	case req.Action == "stmt2_bind":
		return s.bind(req.payload)
	case req.Action == "stmt2_exec":
		return c.exec(ctx, s, req.Args.ReqID, out)
	case req.Action == "stmt2_close":
		c.freeResult(s.result)
		s.close()
		delete(c.statements, req.Args.StmtID)
		return nil
	case c.results[s.result] == nil:
		return errNoResult
	}
	out.ID, s.result = s.result, 0
	return c.results[out.ID].describe(out)
}

func (c *conn) prepare(ctx context.Context, s *statement, text string, out *response) error {
	const parseFactor = 16 // bytes of memory for each byte of text, such as a list of names
	s.close()
	if err := out.charge.Add(parseFactor * min(len(text), sql.MaxStatement)); err != nil {
		return err
	}
	if err := s.preparedCharge.Add(len(text) + 2*columnBytes*min(strings.Count(text, "?"), sql.MaxParams)); err != nil {
		return err
	}
	p, err := sql.ParsePrepared(text)
	if err == nil && p.Insert {
		out.Fields, err = c.resolveFields(ctx, p)
	}
	if err == nil {
		err = s.preparedCharge.Add(p.Len() - len(text))
	}
	if err != nil {
		s.close()
		return err
	}
	s.database = c.session.Database
	s.prepared, out.IsInsert, out.FieldsCount = p, p.Insert, len(p.Params)
	return nil
}

// resolveFields looks up the table of an INSERT, and describes its placeholders.
func (c *conn) resolveFields(ctx context.Context, p *sql.Prepared) (fields []field, err error) {
	var schema route.Schema
	var precision sql.Precision
	if p.Schema.Name != "" {
		if schema, precision, err = c.backend.Schema(ctx, c.session, p.Schema); err != nil {
			return nil, err
		}
		if err := p.Resolve(schema.Columns, schema.Tags); err != nil {
			return nil, err
		}
	}
	for _, param := range p.Params {
		fields = append(fields, field{Name: param.Name, Type: param.Type, Precision: precision, Bytes: param.DisplayLength(), Kind: param.Kind})
	}
	return fields, nil
}

func (s *statement) bind(payload []byte) error {
	const overheadBytes = 64 // of an element of s.bindings
	if s.prepared == nil {
		return errNotBound
	}
	if err := s.bindingsCharge.Add(len(payload) + overheadBytes); err != nil {
		return err
	}
	s.bindings = append(s.bindings, bytes.Clone(payload))
	return nil
}

// exec runs s with its bound values, and discards them.
func (c *conn) exec(ctx context.Context, s *statement, requestID uint64, out *response) (err error) {
	defer s.unbind()
	c.freeResult(s.result)
	if s.prepared == nil || len(s.bindings) == 0 && len(s.prepared.Params) > 0 {
		return errNotBound
	}
	if current := c.session.Database; s.database != "" && s.database != current {
		c.session.Database = s.database
		defer func() { c.session.Database = current }()
	}
	part, deduplicate := 0, c.requestIDs.admit(requestID)
	b := batch{prepared: s.prepared, charge: &out.charge, run: func(text []byte) error {
		if part++; deduplicate {
			return c.run(c.withRequestKey(ctx, requestID, part, text), text, out)
		}
		return c.run(ctx, text, out)
	}}
	err = b.runAll(s.bindings)
	s.result, out.Affected = out.ID, out.AffectedRows
	if err != nil && out.Affected > 0 {
		failure := api.Describe(err)
		return &sql.Error{Code: sql.Code(failure.Code), Text: fmt.Sprintf("%s; %d earlier rows of this batch were stored", failure.Text, out.Affected)}
	}
	return err
}

// partBytes is the length of text at which a batch continues in a new INSERT. It leaves space for a row.
const partBytes = sql.MaxStatement / 2

// A batch turns bound rows into statements, and runs them.
type batch struct {
	prepared *sql.Prepared
	run      func(text []byte) error
	text     []byte      // the statement so far
	charge   *api.Charge // for text
}

func (b *batch) runAll(bindings [][]byte) (err error) {
	if len(b.prepared.Params) == 0 {
		bindings, err = nil, b.addRow(nil, true)
	}
	for i := 0; i < len(bindings) && err == nil; i++ {
		err = decodeBinding(bindings[i], b.prepared, b.addRow)
	}
	if err != nil || len(b.text) == 0 {
		return err
	}
	return b.run(b.text)
}

// addRow is a rowFunc.
func (b *batch) addRow(values []sql.Value, first bool) (err error) {
	switch {
	case !b.prepared.Insert && len(b.text) > 0:
		return errBindCount // only an INSERT takes several rows
	case len(b.text) >= partBytes:
		if err := b.run(b.text); err != nil {
			return err
		}
		b.text, first = b.text[:0], true
	}
	if first {
		if b.text, err = b.prepared.AppendHead(b.text, values); err != nil {
			return err
		}
	}
	if b.text, err = b.prepared.AppendRow(b.text, values); err == nil && cap(b.text) > b.charge.Bytes() {
		err = b.charge.Add(cap(b.text) - b.charge.Bytes())
	}
	return err
}
