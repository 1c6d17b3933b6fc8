package shell

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// UnavailableError is the error of a statement that ran out of time or retries, with the state of each
// host. The client's error describes only one attempt, and cannot tell a frozen host from a slow statement.
type UnavailableError struct {
	cause error
	text  string   // that of cause, or a shorter one
	hosts []string // each host with its state and the remedy
}

func (e *UnavailableError) Error() string {
	return e.text + "\n  " + strings.Join(e.hosts, "\n  ")
}

func (e *UnavailableError) Unwrap() error { return e.cause }

// The states of a host without a master. Only a read without --stale gets the second one.
const (
	noMaster         = "no master: tnode status there names the machines to start"
	noMasterReadable = "no master: add --stale to read its own copy; tnode status there names the machines to start"
)

// hintInterval is the time between the checks for a master while a read waits. A failover takes less.
const hintInterval = 3 * time.Second

// Read calls read, which must only read through c, a client with the given config. If the host has no master,
// Read suggests --stale, both on log while read waits and in the error.
func Read(ctx context.Context, c *client.Client, config client.Config, log io.Writer, read func() error) error {
	s := &Shell{config: config, client: c, log: log}
	return s.await(ctx, true, read)
}

// await calls request and explains its error. The client waits for a master, which may return at any moment,
// so a read learns the alternative early.
func (s *Shell) await(ctx context.Context, readsOnly bool, request func() error) error {
	if !readsOnly || s.config.Stale {
		return s.explain(ctx, request(), noMaster)
	}

	waiting, stop := context.WithCancel(ctx)
	var hint sync.WaitGroup
	hint.Go(func() {
		for loop.Pause(waiting, hintInterval) == nil {
			host := s.client.EndPoint()
			if isCutOff(s.client.Ping(waiting, host)) {
				fmt.Fprintf(s.log, "Waiting: %s has no master. To read its own copy now, run the command with --stale.\n", host)
				return
			}
		}
	})
	err := request()
	stop()
	hint.Wait()
	return s.explain(ctx, err, noMasterReadable)
}

// isCutOff reports whether err is the refusal of a host that reaches no master.
func isCutOff(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	return ok && refusal.Code == client.CodeNoConnection
}

// explain pings all hosts and returns an *UnavailableError if that kind of error applies. Otherwise it returns err.
// masterless is the state to show for a host without a master.
func (s *Shell) explain(ctx context.Context, err error, masterless string) error {
	if ctx.Err() != nil || !isUnavailable(err) {
		return err
	}
	states := make([]string, len(s.config.EndPoints))
	var pings sync.WaitGroup
	for i, host := range s.config.EndPoints {
		pings.Go(func() { states[i] = host + ": " + s.diagnose(ctx, host, err, masterless) })
	}
	pings.Wait()

	// The host's own message is long, and would hide the remedy that follows it.
	text := err.Error()
	hasRemedy := slices.ContainsFunc(states, func(state string) bool { return strings.HasSuffix(state, noMasterReadable) })
	if refusal, ok := errors.AsType[*client.Error](err); ok && hasRemedy {
		text = strings.Replace(text, refusal.Text, "no master", 1)
	}
	return &UnavailableError{err, text, states}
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
func (s *Shell) diagnose(ctx context.Context, host string, statementErr error, masterless string) string {
	var connected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	pingErr := s.client.Ping(httptrace.WithClientTrace(ctx, trace), host)
	refusal, refused := errors.AsType[*client.Error](pingErr)
	switch {
	case pingErr == nil && isTimeout(statementErr):
		return "it responds, so the statement is slow or waits for a master: see SHOW QUERIES and tnode status"
	case pingErr == nil:
		return "it responds: tnode status there shows whether a database lacks a master"
	case isCutOff(pingErr):
		return masterless
	case refused:
		return "not ready: " + refusal.Text
	case isDialError(pingErr), isTimeout(pingErr) && !connected.Load():
		return "no connection: is tnode running there? Check the network, or select another host with -h and -P"
	case isTimeout(pingErr):
		return "connected, but no answer: the host is frozen or overloaded; check that machine, or select another host with -h"
	}
	return pingErr.Error()
}
