package shell

import (
	"context"
	"errors"
	"net"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/client"
)

// UnavailableError is the error of a statement that ran out of time or retries, with the state of each
// host. The client's error describes only one attempt, and cannot tell a frozen host from a slow statement.
type UnavailableError struct {
	cause error
	hosts []string // each host with its state and the remedy
}

func (e *UnavailableError) Error() string {
	return e.cause.Error() + "\n  " + strings.Join(e.hosts, "\n  ")
}

func (e *UnavailableError) Unwrap() error { return e.cause }

// explain pings all hosts and returns an *UnavailableError if that kind of error applies. Otherwise it returns err.
func (s *Shell) explain(ctx context.Context, err error) error {
	if ctx.Err() != nil || !isUnavailable(err) {
		return err
	}
	states := make([]string, len(s.config.EndPoints))
	var pings sync.WaitGroup
	for i, host := range s.config.EndPoints {
		pings.Go(func() { states[i] = host + ": " + s.diagnose(ctx, host, err) })
	}
	pings.Wait()
	return &UnavailableError{err, states}
}

// isUnavailable reports whether err is a timeout, or the lack of a connection or of a master.
func isUnavailable(err error) bool {
	if refusal, ok := errors.AsType[*client.Error](err); ok {
		return refusal.Code == client.CodeOutOfService || refusal.Code == client.CodeNoConnection
	}
	return isTimeout(err) || isDialError(err)
}

func isTimeout(err error) bool {
	netErr, ok := errors.AsType[net.Error](err)
	return errors.Is(err, context.DeadlineExceeded) || ok && netErr.Timeout()
}

func isDialError(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// diagnose pings host, and returns its state and the remedy.
func (s *Shell) diagnose(ctx context.Context, host string, statementErr error) string {
	var connected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	pingErr := s.client.Ping(httptrace.WithClientTrace(ctx, trace), host)
	refusal, refused := errors.AsType[*client.Error](pingErr)
	switch {
	case pingErr == nil && isTimeout(statementErr):
		return "it responds, so the statement is slow or waits for a master: see SHOW QUERIES and tnode status"
	case pingErr == nil:
		return "it responds: tnode status there shows whether a database lacks a master"
	case refused && refusal.Code == client.CodeNoConnection:
		return "no master: tnode status there names the machines to start, and --stale reads its own copy"
	case refused:
		return "not ready: " + refusal.Text
	case isDialError(pingErr), isTimeout(pingErr) && !connected.Load():
		return "no connection: is tnode running there? Check the network, or select another host with -h and -P"
	case isTimeout(pingErr):
		return "connected, but no answer: the host is frozen or overloaded; check that machine, or select another host with -h"
	}
	return pingErr.Error()
}
