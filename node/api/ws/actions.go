package ws

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/timezone"
	"github.com/tarbitrator/tarbitrator/node/access"
)

// This file dispatches requests, and implements the login and plain statements.

// execute performs a request and fills in its response.
func (c *conn) execute(ctx context.Context, req *request, out *response) error {
	out.ID, out.StmtID = req.Args.ID, req.Args.StmtID
	switch {
	case req.Action == "version":
		return nil
	case req.Action == "conn":
		return c.login(ctx, req)
	case slices.Contains(subscriptionActions, req.Action):
		return sql.ErrSubscriptions
	case c.session.User == "":
		return errors.New("server not connected")
	}
	if err := c.stream.CheckLogin(); err != nil {
		return err
	}

	switch req.Action {
	case "options_connection":
		return c.setOptions(req)
	case "get_current_db", "get_server_info":
		out.Database, out.Info = c.session.Database, version
		return nil
	case "binary_query":
		return c.query(ctx, req.Args.ReqID, req.payload, out)
	case actionFetch:
		return c.fetch(ctx, req.Args.ID, out)
	case "query":
		return c.query(ctx, req.Args.ReqID, []byte(req.Args.SQL), out)
	case "fetch":
		return c.advance(ctx, req.Args.ID, out)
	case actionFetchBlock:
		return c.takeBlock(req.Args.ID, out)
	case "num_fields":
		return c.countFields(req.Args.ResultID, out)
	case "free_result":
		c.freeResult(req.Args.ID)
		return nil
	case "insert":
		return c.insertLines(ctx, req, out)
	case "stmt2_init", "init":
		return c.newStatement(out)
	case "stmt2_prepare", "stmt2_bind", "stmt2_exec", "stmt2_result", "stmt2_close",
		"prepare", "set_table_name", "set_tags", "bind", "add_batch", "exec", "use_result", "close",
		"get_col_fields", "get_tag_fields", "stmt_num_params", "stmt_get_param":
		return c.executeOnStatement(ctx, req, out)
	}
	return fmt.Errorf("unknown action %q", req.Action)
}

// subscriptionActions are the requests of a consumer. It sends no "conn", because "subscribe" has the password.
var subscriptionActions = []string{
	"subscribe", "unsubscribe", "poll", "commit", "commit_offset", "committed", "position", "seek", "assignment", "list_topics",
	"fetch_raw", "fetch_raw_data", "fetch_json_meta",
}

func (c *conn) login(ctx context.Context, req *request) error {
	if c.session.User != "" {
		return errors.New("duplicate connections")
	}
	s, err := c.stream.Login(c.auth, req.Args.User, req.Args.Password)
	if err != nil {
		return err
	}
	if s.Zone, err = loadZone(req.Args.TZ); err != nil {
		return err
	}
	s.Database = c.backend.DatabaseName(req.Args.DB)
	if err := c.checkDatabase(ctx, s); err != nil {
		return err
	}
	if err := c.stream.Admit(); err != nil {
		return err
	}
	c.session, c.requestIDs.login = s, req.Args.ReqID
	return nil
}

// checkDatabase returns an error if s has a default database that it cannot use.
func (c *conn) checkDatabase(ctx context.Context, s access.Session) error {
	if s.Database == "" {
		return nil
	}
	if err := sql.CheckDatabaseName(s.Database); err != nil {
		return err
	}
	result, err := c.backend.Run(ctx, s, []byte((&sql.Use{Database: s.Database}).String()))
	if err == nil {
		result.Close()
	}
	return err
}

// setOptions sets the time zone. The other options only label a connection, and are ignored.
func (c *conn) setOptions(req *request) error {
	const optionZone = 1
	for _, o := range req.Args.Options {
		if o.Option == optionZone {
			zone, err := loadZone(o.Value)
			if err != nil {
				return err
			}
			c.session.Zone = zone
		}
	}
	return nil
}

// loadZone returns the time zone with an IANA name, or nil if name is empty.
func loadZone(name string) (*time.Location, error) {
	const maxNameBytes = 64
	name = printable.Truncate(name, maxNameBytes)
	if name == "" {
		return nil, nil
	}
	zone, err := timezone.Load(name)
	if err != nil || name == "Local" {
		return nil, fmt.Errorf("unknown time zone %q", name)
	}
	return zone, nil
}

// insertLines stores InfluxDB line protocol in the default database.
func (c *conn) insertLines(ctx context.Context, req *request, out *response) (err error) {
	const protocolInflux = 1
	switch {
	case req.Args.Protocol != protocolInflux:
		return sql.ErrOpenTSDB
	case req.Args.TTL != 0:
		return sql.Unsupported("a TTL for tables")
	case c.session.Database == "":
		return &sql.Error{Code: errcode.DatabaseNotChosen, Text: "Database not specified"}
	}
	out.AffectedRows, err = c.backend.WriteLines(ctx, c.session, []byte(req.Args.Data), req.Args.Precision)
	out.TotalRows = out.AffectedRows
	return err
}

// query runs a statement that is not prepared.
func (c *conn) query(ctx context.Context, requestID uint64, text []byte, out *response) error {
	if c.requestIDs.admit(requestID) {
		ctx = c.withRequestKey(ctx, requestID, 0, text)
	}
	return c.run(ctx, text, out)
}

// run executes a statement. It adds the affected rows to out, or opens a result.
func (c *conn) run(ctx context.Context, text []byte, out *response) error {
	result, err := c.backend.Run(ctx, c.session, bytes.TrimSpace(text))
	if err != nil {
		return err
	}
	if !result.IsRowCount() {
		return c.openResult(ctx, result, out)
	}
	defer result.Close()
	if result.Database != "" {
		c.session.Database = strings.Clone(result.Database) // a substring would keep the statement alive
	}
	out.IsUpdate = true
	out.AffectedRows += result.Affected
	return nil
}
