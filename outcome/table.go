package outcome

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file holds the table that classifies every error: whether the request may have taken effect
// (its Outcome), how the error travels between hosts, and the TDengine code and text that a client
// receives. The table is read-only. test/lint checks that no exported error is missing from it.

// Sentinel errors.
var (
	// ErrNotRun means that a host rejected a request before starting it. A retry may succeed.
	ErrNotRun = errors.New("not run, try again")
	// ErrWaitTimeout means that a statement has reached its maximum wait time. A call to another host
	// that is in flight at that time fails with consensus.ErrUnknownOutcome.
	ErrWaitTimeout = fmt.Errorf("maxRetryWaitTime exceeded: %w", context.DeadlineExceeded)
	// ErrDropped means that a group was dropped and will never have a leader again.
	ErrDropped = fmt.Errorf("the group was dropped: %w", consensus.ErrNoGroup)
)

// row is the classification of one error.
type row struct {
	err     error             // the sentinel to match with errors.Is
	match   func(error) error // replaces err for typed errors: returns the match in a chain
	outcome Outcome
	reply   reply  // encoding between hosts; zero sends code and text
	code    uint16 // for clients; zero means errcode.Uncoded
	text    string // for clients, with "%v" for the match; empty uses err.Error()
}

const (
	unavailable = "some vnode/qnode/mnode(s) out of service: "
	stopping    = unavailable + "this host is stopping"
)

// table lists every error with which a statement or a call between hosts can fail. The first
// matching row wins, so an unknown outcome takes precedence over the errors that give its cause.
//
// Elsewhere and Later both mean that the request had no effect, and say where or when to retry it.
// After Refused, a retry fails in the same way.
//
// The codes are TDengine's. An error that arrives with only a code has the outcome of the first row
// with that code (ofCode).
var table = []row{
	{
		err: consensus.ErrUnknownOutcome, outcome: Unknown, reply: replyUnknown, code: errcode.UnknownOutcome,
		text: "outcome unknown: the statement may or may not have been stored; retry it if it is safe to run twice",
	},
	{
		err: consensus.ErrOneCopy, outcome: Elsewhere, reply: replyOneCopy, code: errcode.OutOfService,
		text: unavailable + consensus.ErrOneCopy.Error(),
	},
	{match: cutOff, outcome: Elsewhere, reply: replyNotRun, code: errcode.CutOff, text: "Unable to establish connection: %v"},
	{match: typed[*NoMasterError], outcome: Elsewhere, reply: replyNotRun, code: errcode.OutOfService, text: unavailable + "%v"},
	{match: typed[*sql.Error], text: "%v"}, // this row and the next take the outcome from the error's code
	{match: typed[coded]},                  // any error with an SQLCode method
	{
		match: typed[*consensus.NotLeaderError], outcome: Elsewhere, reply: replyNotLeader, code: errcode.OutOfService,
		text: unavailable + "%v",
	},

	// The replicated log.
	{err: ErrDropped, outcome: Refused, code: errcode.NoVgroup, text: "Vgroup does not exist"},
	{err: consensus.ErrNoGroup, outcome: Elsewhere, reply: replyNotRun, code: errcode.NoVgroup, text: "Vgroup does not exist"},
	{err: consensus.ErrStopped, outcome: Elsewhere, reply: replyNotRun, code: errcode.OutOfService, text: stopping},
	{
		err: consensus.ErrLost, outcome: Elsewhere, reply: replyLost, code: errcode.NotReady,
		text: "Sync not ready to propose: the statement was not stored, retry it",
	},
	{
		err: consensus.ErrBusy, outcome: Later, reply: replyBusy, code: errcode.Busy,
		text: "Sync write stall: too many writes are waiting to be committed, try again",
	},
	{
		err: consensus.ErrDiskFull, outcome: Later, reply: replyFull, code: errcode.Busy,
		text: "Sync write stall: the disk of the master is full",
	},
	{
		err: consensus.ErrChanging, outcome: Refused, code: errcode.Conflict,
		text: "Conflict transaction not completed: another membership change is in progress",
	},
	{err: consensus.ErrLogCompacted, outcome: Refused},
	{err: consensus.ErrRetired, outcome: Refused},
	{err: consensus.ErrWitnessFull, outcome: Refused},

	// A replica of a vgroup.
	{
		err: fault.ErrReplaced, outcome: Elsewhere, reply: replyNotRun, code: errcode.Restoring,
		text: "Sync leader is restoring: the statement was not stored, retry it",
	},
	{err: fault.ErrClosed, outcome: Elsewhere, reply: replyNotRun, code: errcode.OutOfService, text: stopping},
	{err: fault.ErrSealed, outcome: Elsewhere, reply: replyNotRun, code: errcode.OutOfService, text: unavailable + "%v"},
	{err: fault.ErrDiskFailure, outcome: Elsewhere, reply: replyNotRun, code: errcode.OutOfService, text: unavailable + "%v"},
	{err: fault.ErrDiskSpace, outcome: Later, code: errcode.Busy},
	{err: fault.ErrCatalogFull, outcome: Refused, code: errcode.CatalogFull},
	{err: fault.ErrSuperseded, outcome: Refused, code: errcode.Superseded},
	{err: fault.ErrNoTable, outcome: Refused, code: errcode.NoTable},
	{err: fault.ErrTableExists, outcome: Refused, code: errcode.TableExists},
	{err: fault.ErrOtherStable, outcome: Refused, code: errcode.OtherStable},
	{err: fault.ErrNoStable, outcome: Refused, code: errcode.NoStable},
	{err: fault.ErrStableExists, outcome: Refused, code: errcode.StableExists},
	{err: fault.ErrNoColumn, outcome: Refused, code: errcode.ColumnName},
	{err: fault.ErrColumnExists, outcome: Refused, code: errcode.DuplicateColumn},
	{err: fault.ErrCannotDrop, outcome: Refused, code: errcode.CannotDrop},
	{err: fault.ErrNotWider, outcome: Refused, code: errcode.NotWider},
	{err: fault.ErrTableLimit, outcome: Refused, code: errcode.Invalid},
	{err: fault.ErrNoTag, outcome: Refused, code: errcode.NoTag},
	{err: fault.ErrNotInTrash, outcome: Refused, code: errcode.NoTable},
	{err: fault.ErrNoDeletion, outcome: Refused, code: errcode.NoTable},
	{err: fault.ErrStableInTrash, outcome: Refused, code: errcode.NoStable},
	{err: fault.ErrNameTaken, outcome: Refused, code: errcode.TableExists},
	{err: fault.ErrExpiredHere, outcome: Refused, code: errcode.Timestamp},
	{err: fault.ErrSchemaChanged, outcome: Refused, code: errcode.Conflict},
	{err: fault.ErrOutOfRange, outcome: Refused, code: errcode.Timestamp},
	{err: fault.ErrTooLong, outcome: Refused, code: errcode.ValueTooLong},
	{err: fault.ErrWrongType, outcome: Refused, code: errcode.ValueType},
	{err: fault.ErrTooLarge, outcome: Refused, code: errcode.TooLong},
	{err: fault.ErrBadStatement, outcome: Refused, code: errcode.Invalid},
	{err: fault.ErrStaleDelivery, outcome: Refused, code: errcode.Conflict},
	{err: fault.ErrFenced, outcome: Refused, code: errcode.Invalid},
	{err: fault.ErrGap, outcome: Refused},
	{err: fault.ErrUndescribed, outcome: Refused},
	{err: fault.ErrAhead, outcome: Refused},
	{err: fault.ErrCorrupt, outcome: Refused},
	{err: fault.ErrDamaged, outcome: Refused, code: errcode.Damaged},
	{err: fault.ErrNewer, outcome: Refused},
	{err: meta.ErrNewer, outcome: Refused},
	{err: meta.ErrOlder, outcome: Refused},

	// The calls between hosts.
	{err: ErrNotRun, outcome: Elsewhere, reply: replyNotRun, code: errcode.OutOfService, text: unavailable + "%v"},
	{err: peer.ErrUnreachable, outcome: Elsewhere, reply: replyNotRun, code: errcode.OutOfService, text: unavailable + "%v"},
	{err: peer.ErrBusy, outcome: Elsewhere, reply: replyNotRun, code: errcode.OutOfService, text: unavailable + "%v"},
	{err: peer.ErrNoMethod, outcome: Elsewhere, reply: replyNotRun, code: errcode.OutOfService, text: unavailable + "%v"},
	{err: peer.ErrBroken, outcome: Unknown, reply: replyUnknown, code: errcode.UnknownOutcome},
	{err: peer.ErrTooLarge, outcome: Refused},

	// Timeouts and client disconnects. Only ErrWaitTimeout implies that nothing was done. Between
	// hosts it travels as an unknown outcome all the same, which is the safe assumption.
	{
		err: ErrWaitTimeout, outcome: Later, reply: replyUnknown, code: errcode.OutOfService,
		text: unavailable + "timed out waiting for a response",
	},
	{
		err: context.DeadlineExceeded, outcome: Unknown, reply: replyUnknown, code: errcode.OutOfService,
		text: unavailable + "timed out waiting for a response",
	},
	{
		err: context.Canceled, outcome: Unknown, reply: replyUnknown, code: errcode.UnknownOutcome,
		text: "outcome unknown: the statement was cancelled, for example because the host is stopping; " +
			"retry it if it is safe to run twice",
	},
}

// find returns the row that matches err, and the matching error in its chain.
func find(err error) (row, error) {
	for _, r := range table {
		if r.match == nil {
			if errors.Is(err, r.err) {
				return r, err
			}
			continue
		}
		found := r.match(err)
		if found == nil {
			continue
		}
		if own, ok := found.(coded); ok { //nolint:errorlint // it was found in the chain
			r.code = own.SQLCode()
			r.outcome = ofCode(r.code)
		}
		return r, found
	}
	return row{outcome: Refused}, err
}

// ofCode returns the Outcome of the first row with the given code, or Refused if there is none.
func ofCode(code uint16) Outcome {
	for _, r := range table {
		if r.code == code && code != 0 {
			return r.outcome
		}
	}
	return Refused
}

// typed returns the first error of type T in err's chain, or nil.
func typed[T error](err error) error {
	if found, ok := errors.AsType[T](err); ok {
		return found
	}
	return nil
}

// cutOff returns the NoMasterError in err's chain if it has CutOff set, or nil.
func cutOff(err error) error {
	if found, ok := errors.AsType[*NoMasterError](err); ok && found.CutOff {
		return found
	}
	return nil
}

// Describe returns the client-visible code and text of err.
func Describe(err error) (code uint16, text string) {
	r, found := find(err)
	text = err.Error()
	if r.text != "" {
		text = strings.Replace(r.text, "%v", found.Error(), 1)
	}
	if r.text != "" && r.outcome == Unknown && errors.Is(err, consensus.ErrOneCopy) { // a retry alone does not help
		text += "; " + consensus.ErrOneCopy.Error()
	}
	return cmp.Or(r.code, errcode.Uncoded), text
}
