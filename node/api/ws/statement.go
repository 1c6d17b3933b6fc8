package ws

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/query"
)

// This file implements prepared statements. oldstatement.go maps the older API to the same steps.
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
	prepared  *sql.Prepared // nil until prepare succeeds
	database  string        // the default database at that time
	described bool          // the client has received the types and the precision of the placeholders
	table     boundTable    // used only by the older API
	bindings  []bindFunc    // the binds since the last exec

	// The outcome of the last exec.
	result   uint64 // zero once the client owns the result
	counted  bool   // it has returned a row count
	affected int64

	preparedCharge, bindingsCharge api.Charge
}

// A bindFunc decodes the values of one bind, and calls emit for each row.
type bindFunc func(emit rowFunc) error

func (s *statement) unbind() {
	s.bindings = nil
	s.bindingsCharge.Release()
}

func (s *statement) close() {
	s.unbind()
	s.prepared, s.described, s.counted = nil, false, false
	s.table.reset()
	s.preparedCharge.Release()
}

func (c *conn) newStatement(out *response) error {
	if len(c.statements) >= maxStatements {
		return fmt.Errorf("the connection has %d prepared statements: close those that are no longer needed", maxStatements)
	}
	c.lastStatement++
	empty := api.Charge{Stream: c.stream}
	out.StmtID = c.lastStatement
	c.statements[out.StmtID] = &statement{table: boundTable{charge: empty}, preparedCharge: empty, bindingsCharge: empty}
	return nil
}

// executeOnStatement performs a request that names a statement.
func (c *conn) executeOnStatement(ctx context.Context, req *request, out *response) error {
	s := c.statements[req.Args.StmtID]
	if s == nil {
		return errNoStatement
	}

	switch req.Action {
	case "stmt2_prepare", "prepare":
		if err := c.prepare(ctx, s, req.Args.SQL, out); err != nil || req.Action == "prepare" {
			return err
		}
		s.described = out.IsInsert
		if s.described {
			out.Fields = describeParams(s.prepared, anyParam)
		}
		return nil
	case "stmt2_close", "close":
		c.freeResult(s.result)
		s.close()
		delete(c.statements, req.Args.StmtID)
		return nil
	case "stmt2_result", "use_result":
		return c.useResult(ctx, s, out)
	}

	if s.prepared == nil {
		return errNotBound
	}
	switch req.Action {
	case "stmt2_bind":
		return s.bind(req.payload, 0, func(data []byte, emit rowFunc) error { return decodeBinding(data, s.prepared, emit) })
	case "stmt2_exec":
		return c.exec(ctx, s, req.Args.ReqID, out)
	case "exec":
		// It is not deduplicated: Java uses one request ID for all executions of a statement.
		return c.exec(ctx, s, 0, out)
	}
	return c.executeOld(ctx, s, req, out)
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
	s.database = c.session.Database
	p, err := sql.ParsePrepared(text)
	if err == nil {
		err = p.Resolve(c.schemaFunc(ctx, s))
	}
	if err == nil {
		err = s.preparedCharge.Add(p.Bytes() - len(text))
	}
	if err != nil {
		s.close()
		return err
	}
	// Drivers execute only an "insert" as an update, and need the types of its placeholders for that.
	out.IsInsert = p.Insert || p.Update && p.Typed()
	s.prepared, out.FieldsCount = p, len(p.Params)
	return nil
}

// schemaFunc returns a function that looks up the tables of s.
func (c *conn) schemaFunc(ctx context.Context, s *statement) sql.SchemaFunc {
	session := c.session
	session.Database = cmp.Or(s.database, session.Database)
	return func(name sql.TableName) (columns, tags []col.Column, p col.Precision, err error) {
		schema, p, err := c.backend.Schema(ctx, session, name)
		return schema.Columns, schema.Tags, p, err
	}
}

func anyParam(sql.ParamKind) bool { return true }

// describeParams describes the placeholders of some kinds. The result is not nil.
func describeParams(p *sql.Prepared, include func(sql.ParamKind) bool) []field {
	fields := []field{}
	for _, param := range p.Params {
		if include(param.Kind) {
			fields = append(fields, field{
				Name:      param.Name,
				Type:      param.Type,
				Precision: p.Precision,
				Bytes:     param.DisplayLength(),
				Kind:      param.Kind,
			})
		}
	}
	return fields
}

// bind keeps a copy of payload for decode, which exec calls. decode itself holds extraBytes of memory.
func (s *statement) bind(payload []byte, extraBytes int, decode func([]byte, rowFunc) error) error {
	const overheadBytes = 192 // of an element of s.bindings
	if err := s.bindingsCharge.Add(len(payload) + extraBytes + overheadBytes); err != nil {
		return err
	}
	data := bytes.Clone(payload)
	s.bindings = append(s.bindings, func(emit rowFunc) error { return decode(data, emit) })
	return nil
}

// exec runs s with its bound values, and discards them.
func (c *conn) exec(ctx context.Context, s *statement, requestID uint64, out *response) (err error) {
	defer s.unbind()
	out.ID = 0 // the request may name any result
	c.freeResult(s.result)
	s.counted = false
	if len(s.bindings) == 0 && len(s.prepared.Params) > 0 {
		return errNotBound
	}

	if current := c.session.Database; s.database != "" && s.database != current {
		c.session.Database = s.database
		defer func() { c.session.Database = current }()
	}

	part, deduplicate := 0, c.requestIDs.admit(requestID)
	var discarded ingest.DiscardError
	b := batch{statement: s, charge: &out.charge, run: func(text []byte) error {
		part++
		partCtx := ctx
		if deduplicate {
			partCtx = c.withRequestKey(ctx, requestID, part, text)
		}
		return deferDiscarded(c.run(partCtx, text, out), &discarded, out)
	}}
	err = b.runAll()
	if err == nil && discarded.Discarded > 0 {
		discarded.Stored = out.AffectedRows
		s.result = 0
		return &discarded
	}
	s.result, out.Affected = out.ID, out.AffectedRows
	s.counted, s.affected = err == nil && out.IsUpdate, out.Affected

	switch {
	case err == nil || !out.IsUpdate:
		return err
	case s.prepared.Insert:
		return withNote(err, "%d earlier rows of this batch were stored", out.Affected)
	}
	return withNote(err, "earlier statements of this batch were executed, and affected %d rows", out.Affected)
}

// deferDiscarded returns err unless it only reports discarded rows. It adds those to total instead, so that
// the other parts of the batch are stored too.
func deferDiscarded(err error, total *ingest.DiscardError, out *response) error {
	part, ok := errors.AsType[*ingest.DiscardError](err)
	if !ok {
		return err
	}
	total.Merge(part)
	out.IsUpdate = true
	out.AffectedRows += part.Stored
	return nil
}

// withNote appends a remark to the text of err, and keeps its code.
func withNote(err error, format string, args ...any) error {
	failure := api.Describe(err)
	return &sql.Error{Code: sql.Code(failure.Code), Text: failure.Text + "; " + fmt.Sprintf(format, args...)}
}

// useResult describes the result of the last exec. A row count is presented as a result with one value,
// because a driver asks for a result after every statement that was not announced as an insert.
func (c *conn) useResult(ctx context.Context, s *statement, out *response) (err error) {
	switch {
	case s.counted:
		count := col.Values{Column: col.Column{Name: "affected_rows", Type: col.TypeBigInt}, Ints: []int64{s.affected}}
		err = c.openResult(ctx, &query.Result{Columns: []col.Values{count}, Rows: 1}, out)
		s.result, s.counted = out.ID, false // s frees it, because an application that expects no result does not
	case c.results[s.result] == nil:
		return errNoResult
	default:
		out.ID, s.result = s.result, 0
		err = c.results[out.ID].describe(out)
	}
	out.ResultID = out.ID
	return err
}

// partBytes is the length of text at which a batch continues in a new INSERT. It leaves space for a row.
const partBytes = sql.MaxStatement / 2

// A batch turns bound rows into statements, and runs them.
type batch struct {
	*statement
	run    func(text []byte) error
	text   []byte      // the statement so far
	charge *api.Charge // for text
}

func (b *batch) runAll() (err error) {
	if len(b.prepared.Params) == 0 {
		err = b.addRow(nil, true)
	} else {
		for i := 0; i < len(b.bindings) && err == nil; i++ {
			err = b.bindings[i](b.addRow)
		}
	}
	if err != nil || len(b.text) == 0 {
		return err
	}
	return b.run(b.text)
}

// addRow is a rowFunc.
func (b *batch) addRow(values []col.Value, first bool) (err error) {
	if err := b.checkTimestamps(values); err != nil {
		return err
	}
	needsOwnStatement := !b.prepared.Insert && len(b.text) > 0
	switch {
	case needsOwnStatement && !b.prepared.Update:
		return errBindCount // a query takes only one row
	case needsOwnStatement, len(b.text) >= partBytes:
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

// checkTimestamps rejects a timestamp whose unit is ambiguous, because a DELETE would then remove the
// rows of other years. Outside an INSERT, the magnitude gives the unit. A driver that knows the precision
// sends a time before 1979 as a number that suggests a coarser unit. Every driver sends a time after
// the year 9999 as a number that suggests a finer unit. A recent time in seconds looks like milliseconds in 1970.
func (b *batch) checkTimestamps(values []col.Value) error {
	if b.prepared.Insert || !b.prepared.Update {
		return nil
	}
	for _, v := range values {
		if v.Type != col.TypeTimestamp || v.Int == 0 {
			continue
		}
		unit := sql.BoundPrecision(v.Int)
		mayBeSeconds := v.Int >= 1e9 && v.Int < 1e10
		if mayBeSeconds || unit > b.prepared.Precision || unit < b.prepared.Precision && b.described {
			return &sql.Error{Code: errcode.Invalid, Text: fmt.Sprintf(
				"Invalid parameters: the unit of the timestamp %d is ambiguous: "+
					"bind it in %s, and write a time before 1979 or after 9999 into the statement", v.Int, b.prepared.Precision)}
		}
	}
	return nil
}
