package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"
)

// This file is the retry policy for statements: whether to retry after an error, after which delay,
// and with which timeout. Each call of Client.failOver owns one retryState.
//
// Invariant: a statement that may already have run is sent again only if it is Repeatable.

// noClusterRetryTime is how long to retry while all hosts report that they belong to no cluster. A host that
// is being admitted needs about a second.
const noClusterRetryTime = 2 * time.Second

// retryState is the retry state of one statement.
type retryState struct {
	config         Config
	hosts          int // number of hosts that the statement may be sent to
	statement      string
	began          time.Time
	failed         int             // number of failed attempts
	mayHaveRun     bool            // a failed attempt may have run the statement
	reached        bool            // at least one host accepted a connection
	hostSlow       bool            // set by Client.failOver: the last attempt timed out, but its host responds to pings
	crashedHosts   int             // number of hosts that went down while running the statement
	justCrashed    bool            // the last attempt added one to crashedHosts
	timedOut       map[string]bool // hosts that received the statement and timed out
	noClusterCount int             // consecutive responses with CodeNoDnode
	bestErr        error           // the most informative error so far
	keepBestUntil  int             // a network error does not replace bestErr until failed exceeds this value
}

// attemptTimeout returns the timeout for the next attempt, or zero if only the statement timeout applies.
//
// A host that has accepted a statement may be waiting for a master, so an attempt is cut short only
// if there is another host, and only for reads and INSERT ... VALUES. An INSERT with NOW then fails
// with ErrUnknownOutcome, so that a frozen host does not delay the caller's next rows. The timeout
// grows with the elapsed time, because it becomes more likely that the statement itself is slow.
func (s *retryState) attemptTimeout() time.Duration {
	if s.hosts == 1 || s.hostSlow {
		return 0
	}
	first := firstWord(s.statement)
	insertsValues := first == "INSERT" && !isInsertSelect(s.statement)
	if !insertsValues && !slices.Contains(readOnlyKeywords, first) {
		return 0 // the statement cannot be retried on another host
	}
	return max(s.config.TryTimeout, time.Since(s.began)/3)
}

// recordFailure records a failed attempt on host. It returns nil if the statement should be retried,
// and otherwise the final error. The first matching row applies:
//
//	failure                                    result
//	the host belongs to no cluster             retry; fail if no host has one after noClusterRetryTime
//	an INSERT is rejected, but an earlier      ErrUnknownOutcome
//	  attempt may have stored its rows
//	any other rejection that is permanent      that error
//	it is not Repeatable, and may have run     ErrUnknownOutcome
//	  on at least one vgroup
//	a second host went down while running it   fail, so that it cannot crash further hosts
//	anything else                              retry until the attempts are exhausted
func (s *retryState) recordFailure(ctx context.Context, host string, err error) error {
	if !s.hostSlow { // otherwise the attempt is repeated and does not count
		s.failed++
	}
	s.justCrashed = s.recordIfCrashed(host, err)
	serverErr, isServerErr := errors.AsType[*Error](err)
	if isServerErr && serverErr.Code == CodeNoDnode {
		s.noClusterCount++
	} else {
		s.noClusterCount = 0
	}

	switch {
	case s.noClusterCount > 0:
		if s.noClusterCount >= s.hosts && time.Since(s.began) >= noClusterRetryTime {
			return err
		}
	case isFinal(err) && s.mayHaveRun && firstWord(s.statement) == "INSERT":
		return fmt.Errorf("%w on one host, and the next host rejected the statement: %w", ErrUnknownOutcome, err)
	case isFinal(err):
		return err
	case !Repeatable(s.statement) && (mayHaveRun(err) || isServerErr && hasMultipleTables(s.statement)):
		return unknownOutcomeError{err}
	case s.crashedHosts > maxCrashedHosts:
		return fmt.Errorf("not retried: %d hosts became unreachable while running this statement, which may be crashing them; "+
			"check their logs before running it again: %w", s.crashedHosts, err)
	}

	switch {
	case isServerErr: // keep it even if the remaining hosts of this round are unreachable
		s.bestErr, s.keepBestUntil = err, s.failed+s.hosts-1
	case s.bestErr == nil, ctx.Err() == nil && s.failed > s.keepBestUntil:
		s.bestErr = err // prefer an earlier error to the expiry of ctx
	}
	s.reached = s.reached || !dialFailed(err)
	s.mayHaveRun = s.mayHaveRun || mayHaveRun(err)

	if s.exhausted() || errors.As(s.bestErr, new(*Error)) && s.nearDeadline(ctx) {
		return s.finalError()
	}
	return nil
}

// nearDeadline reports whether ctx would probably cut another attempt short. After a refusal, that
// would replace a known cause with an unknown outcome.
func (s *retryState) nearDeadline(ctx context.Context) bool {
	deadline, ok := deadlineOf(ctx)
	return ok && time.Until(deadline) < min(responseMargin, time.Since(s.began)/10)
}

// isFinal reports whether err is a rejection that every other host would also return.
func isFinal(err error) bool {
	var serverErr *Error
	return errors.As(err, &serverErr) && !serverErr.Temporary() && serverErr.Code != CodeNoDnode
}

// exhausted reports whether the retry budget is used up. Every host gets at least one attempt.
func (s *retryState) exhausted() bool {
	rounds := s.failed / s.hosts
	if r := s.config.Reconnect; r.Enabled {
		return rounds > r.Retries
	}
	return rounds > 0 && !s.reached && time.Since(s.began) > s.config.Unreachable
}

// pause returns the delay before the next attempt. It is zero except after a crash, and after a round
// in which all hosts failed.
func (s *retryState) pause() time.Duration {
	switch {
	case s.justCrashed && s.probesAfterCrash():
		return siteFailureSpread
	case s.hostSlow || s.failed%s.hosts != 0:
		return 0
	case s.config.Reconnect.Enabled:
		return s.config.Reconnect.Interval
	}
	return backoff(s.failed / s.hosts)
}

const (
	minBackoff = 5 * time.Millisecond
	maxBackoff = 200 * time.Millisecond
)

// backoff returns the pause after all hosts have failed the given number of times, which must be
// positive. The client imports no other package of this module, so it does not use internal/rate.
func backoff(rounds int) time.Duration {
	return min(minBackoff<<min(rounds-1, 10), maxBackoff)
}

// maxCrashedHosts is the number of hosts that may go down during a statement before the statement is
// suspected of crashing them. One retry is allowed because a host can fail for unrelated reasons.
const maxCrashedHosts = 1

// siteFailureSpread is the time within which the hosts of a failing site are expected to go down.
const siteFailureSpread = 250 * time.Millisecond

// probesAfterCrash reports whether the next host must answer a ping because another host may have
// gone down. Hosts that failed together with that one then never receive the statement, and do not
// count as crashed. With only two hosts, the ping would change nothing.
func (s *retryState) probesAfterCrash() bool {
	return s.hosts > maxCrashedHosts+1 && !s.hostSlow && (s.crashedHosts > 0 || len(s.timedOut) > 0)
}

// needsServingHost reports whether Config.PingFirst applies to the next attempt. It does so only
// while another host remains untried, because some statements succeed on a host without a master.
func (s *retryState) needsServingHost() bool {
	return s.config.PingFirst && s.failed < s.hosts-1 && !Repeatable(s.statement)
}

// recordIfCrashed reports whether host went down while running the statement, and if so increments
// s.crashedHosts. A host counts as down if it broke the connection, or if it timed out earlier and
// now cannot be dialed.
func (s *retryState) recordIfCrashed(host string, err error) bool {
	var netErr net.Error
	switch {
	case errors.As(err, new(*Error)):
		delete(s.timedOut, host)
		return false
	case dialFailed(err):
		if !s.timedOut[host] {
			return false
		}
		delete(s.timedOut, host)
	case errors.Is(err, errUnsent):
		return false
	case errors.Is(err, context.Canceled), errors.As(err, &netErr) && netErr.Timeout():
		s.timedOut[host] = true
		return false
	}
	s.crashedHosts++
	return true
}

// finalError returns the error for a statement that has run out of time or retries.
func (s *retryState) finalError() error {
	if errors.Is(s.bestErr, ErrTLS) { // the host did answer
		return s.bestErr
	}
	if errors.As(s.bestErr, new(*Error)) {
		return fmt.Errorf("no host could run the statement in time: %w", s.bestErr)
	}
	return fmt.Errorf("no host responded in time: %w", s.bestErr)
}

// mayHaveRun reports whether an attempt that failed with err may have started to run the statement.
func mayHaveRun(err error) bool {
	if serverErr, ok := errors.AsType[*Error](err); ok {
		return serverErr.Code == CodeUnknownOutcome
	}
	return !dialFailed(err) && !errors.Is(err, errUnsent)
}

// errUnsent marks an attempt that ended before the statement was sent.
var errUnsent = errors.New("not sent")

// dialFailed reports whether err is a failure to establish a connection, including ErrTLS.
func dialFailed(err error) bool {
	var dial *net.OpError
	return errors.As(err, &dial) && dial.Op == "dial" || errors.Is(err, ErrTLS)
}
