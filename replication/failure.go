package replication

import (
	"errors"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file classifies the errors of a stream, so that Stream.onFailure can choose how to retry. The
// sink returns a Failure to the source as JSON, so its field names must not change.

// A Cause classifies a Failure. The values are part of the wire format.
type Cause string

// The causes.
const (
	Unavailable  Cause = "silent"      // no response or no leader; transient
	Stale        Cause = "stale"       // the sink has changed since the handshake
	Gap          Cause = "gap"         // the log no longer has the next entries
	UnknownTable Cause = "undescribed" // the sink lacks a table's definition
	ClockAhead   Cause = "ahead"       // the sink is waiting for its clock to catch up
	Refused      Cause = "refused"     // permission, disk or schema problem; may need an operator
	Blocked      Cause = "blocked"     // the option DEGRADE blocks the source's own log; never sent by a sink
)

// A Failure is the reason why an action failed, entirely or in part.
type Failure struct {
	Cause Cause
	Text  string
	Table string `json:",omitempty"` // table whose definitions conflict
	Login bool   `json:",omitzero"`  // the sink did not accept the account or its password

	// HeldPassword is set if the sink has imported the accounts, except for a password or a removal that the pipe may not make.
	HeldPassword bool `json:",omitzero"`
}

// Error returns f.Text.
func (f *Failure) Error() string { return f.Text }

// FailureOf classifies an error from the source or the sink.
func FailureOf(err error) *Failure {
	if f, ok := errors.AsType[*Failure](err); ok {
		return f
	}

	f, code := &Failure{Cause: Unavailable, Text: err.Error()}, outcome.Coded(err).Code
	switch conflict, conflicts := errors.AsType[*catalog.ConflictError](err); {
	case conflicts:
		f.Cause, f.Table = Refused, conflict.Table
	case errors.Is(err, fault.ErrGap):
		f.Cause = Gap
	case errors.Is(err, fault.ErrUndescribed):
		f.Cause = UnknownTable
	case errors.Is(err, fault.ErrAhead):
		f.Cause = ClockAhead
	case errors.Is(err, fault.ErrSuperseded), errors.Is(err, outcome.ErrDropped), code == errcode.Conflict:
		f.Cause = Stale
	case code == errcode.CatalogFull, code == errcode.OutOfVnodes: // the text names a dnode of the sink but is shown at the source
		f.Cause, f.Text = Refused, "at the sink: "+f.Text
	case errors.Is(err, consensus.ErrOneCopy): // Sender.Do handles that of the source
		f.Text = "at the sink: " + f.Text
	case errors.Is(err, fault.ErrDiskSpace), errors.Is(err, consensus.ErrDiskFull), outcome.Of(err) == outcome.Refused:
		f.Cause = Refused
	}
	return f
}
