// Package ws serves TDengine's WebSocket protocol at /ws, which its drivers use.
// docs/reference/websocket.md describes the messages and the limits.
//
// A connection runs its requests one at a time, in the goroutine of its HTTP handler, which owns all
// of its state. After the login, a second goroutine reads ahead. It answers pings, and cancels the
// running request when the socket closes.
package ws

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/coder/websocket"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// The limits of one connection.
const (
	loginTimeout      = 30 * time.Second
	messageTimeout    = time.Minute     // for receiving a message that is not small
	resultIdleTimeout = 5 * time.Minute // between two fetches of a result
	// smallMessageBytes limits a message before the login. Afterwards, a small message is not charged
	// to the account, so that a client can always free its results and statements.
	smallMessageBytes = 4 << 10
	maxQueued         = 32 // messages; a full queue stops the reader
	maxResults        = 256
	maxStatements     = 1024
	maxFirstStatement = 1 << 48 // JavaScript needs IDs below 2⁵³
)

// Backend executes requests. All fields are required.
type Backend struct {
	// Run is like query.Engine.Run.
	Run func(context.Context, access.Session, []byte) (*query.Result, error)
	// Schema is like query.Engine.TableSchema.
	Schema func(context.Context, access.Session, sql.TableName) (route.Schema, col.Precision, error)
	// DatabaseName is like query.Engine.DatabaseName.
	DatabaseName func(name string) string
	// WriteLines is like influx.WriteLines.
	WriteLines func(ctx context.Context, s access.Session, lines []byte, precision string) (int64, error)
}

// Register serves the protocol at /ws, and at the paths of older drivers. A consumer connects to
// /rest/tmq, and can show an error only after the connection has been accepted.
func Register(server *api.Server, auth *api.Authenticator, backend Backend) {
	handler := server.StreamHandler(func(w http.ResponseWriter, r *http.Request, stream *api.Stream) {
		// The default options decline compression, and refuse web pages of another origin.
		socket, err := websocket.Accept(w, r, nil)
		if err != nil {
			return // Accept has sent the response
		}
		c := &conn{
			backend: backend, auth: auth, stream: stream, socket: socket,
			results: map[uint64]*cursor{}, statements: map[uint64]*statement{},
			lastStatement: rand.Uint64N(maxFirstStatement),
		}
		defer c.close()
		if c.awaitLogin(r.Context()) {
			c.serve(r.Context())
		}
	})
	server.Handle("/ws", handler)
	server.Handle("/rest/ws", handler)
	server.Handle("/rest/stmt", handler)
	server.Handle("/rest/schemaless", handler)
	server.Handle("/rest/tmq", handler)
}

// conn is the state of one connection.
type conn struct {
	backend Backend
	auth    *api.Authenticator
	stream  *api.Stream
	socket  *websocket.Conn

	session    access.Session // User is empty before the login
	requestIDs requestIDs
	lastResult uint64
	// lastStatement starts at a random number. After a reconnect, older drivers still use their earlier
	// IDs, which must not select another statement.
	lastStatement uint64
	results       map[uint64]*cursor
	statements    map[uint64]*statement
}

func (c *conn) close() {
	for _, r := range c.results {
		r.close()
	}
	for _, s := range c.statements {
		s.close()
	}
	_ = c.socket.CloseNow() // it may be closed already
}

// A message is an undecoded request.
type message struct {
	kind websocket.MessageType
	data []byte
	body *api.Body // holds data; nil for a small message
	err  error     // why the message was refused; data is then only its beginning
}

func (m message) release() {
	if m.body != nil {
		m.body.Release()
	}
}

// awaitLogin answers requests until the client has logged in, and reports whether it has.
func (c *conn) awaitLogin(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	c.socket.SetReadLimit(smallMessageBytes)
	for c.session.User == "" {
		kind, data, err := c.socket.Read(ctx)
		if err != nil || c.answer(ctx, message{kind: kind, data: data}) != nil {
			return false
		}
	}
	c.socket.SetReadLimit(-1) // read applies its own limit
	return true
}

// serve answers requests until the socket closes or the stream ends.
func (c *conn) serve(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)

	// Reading continues while a request runs, so that a closed socket cancels the request.
	queue := make(chan message, maxQueued)
	go func() {
		defer close(queue)
		defer cancel()
		for ctx.Err() == nil {
			if err := c.read(ctx, cancel, queue); err != nil {
				return
			}
		}
	}()

	// Draining the queue releases the unanswered messages, and waits for the reader, which may be blocked on a
	// full queue.
	defer func() {
		cancel()
		for m := range queue {
			m.release()
		}
	}()

	for {
		select {
		case <-c.stream.Ending():
			return
		case m, ok := <-queue:
			if !ok || c.answer(ctx, m) != nil {
				return
			}
		}
	}
}

var errMessageTooLong = &sql.Error{Code: errcode.TooLong, Text: "message too long: at most 16 MiB; send smaller batches"}

// read adds the next message to queue. It calls cancel if the message arrives too slowly.
func (c *conn) read(ctx context.Context, cancel func(), queue chan<- message) error {
	kind, r, err := c.socket.Reader(ctx)
	if err != nil {
		return err
	}
	m := message{kind: kind}
	if m.data, err = io.ReadAll(io.LimitReader(r, smallMessageBytes)); err != nil {
		return err
	}
	if len(m.data) < smallMessageBytes {
		queue <- m
		return nil
	}

	// The time in which the queue is full does not count against messageTimeout.
	start, timer := time.Now(), time.AfterFunc(messageTimeout, cancel)
	m.body, m.err = c.stream.ReadMessage(io.MultiReader(bytes.NewReader(m.data), r))
	timer.Stop()
	timeLeft := messageTimeout - time.Since(start)
	switch {
	case m.err == nil:
		m.data = m.body.Bytes()
		queue <- m
		return nil
	case errors.Is(m.err, api.ErrBody):
		return m.err
	case errors.Is(m.err, api.ErrBodyTooLong):
		m.err = errMessageTooLong
	}

	// The refusal does not wait for the end of the message, which may be far away.
	queue <- m
	defer time.AfterFunc(timeLeft, cancel).Stop()
	_, err = io.Copy(io.Discard, r)
	return err
}

// answer executes a request and sends its response. An error means that the connection must be closed.
func (c *conn) answer(ctx context.Context, m message) error {
	defer m.release()
	start := time.Now()
	out := &response{Version: version, charge: api.Charge{Stream: c.stream}}
	defer out.charge.Release()
	if m.kind == websocket.MessageText && m.body != nil {
		m.err = out.charge.Add(jsonFactor * len(m.data))
	}
	if m.err != nil && m.kind == websocket.MessageText { // the request ID is unknown
		return errors.Join(m.err, c.socket.Close(websocket.StatusMessageTooBig, m.err.Error()))
	}
	req, err := decodeRequest(m)
	if err == nil && ctx.Err() == nil {
		err = c.execute(ctx, req, out)
	}
	// A cancelled request gets no response, so that the driver resends it to another host.
	// Drivers do not read a response to free_result or close.
	if ctx.Err() != nil || req.Action == "free_result" || req.Action == "close" {
		return ctx.Err()
	}
	if err != nil {
		failure := api.Describe(err)
		out.Code, out.Message = failure.Code, failure.Text
	}
	out.Action, out.ReqID, out.Timing = req.Action, req.Args.ReqID, time.Since(start)
	return out.send(ctx, c.socket)
}
