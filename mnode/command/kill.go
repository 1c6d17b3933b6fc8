package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds KILL TRANSACTION, which cancels a long-running cluster change. Each such change is
// numbered with the log index of the command that started it, so one number identifies a change of
// any kind. The command changes only an unpublished copy of the metadata, which the caller owns.

// Kill implements KILL TRANSACTION. It cancels the job, balancing round or switchover with
// this number. A round and its move are cancelled together.
type Kill struct{ Number uint64 }

func (c Kill) apply(v *meta.View, now time.Time) meta.Result {
	switch j := v.Job(c.Number); {
	case j.Work.Kind == meta.JobPipe:
		return SwitchPipe{Name: j.Work.Pipe, Stop: true}.apply(v, now)
	case j.Work.Kind == meta.JobRollup:
		removeRollup(v, c.Number)
		return meta.Result{}
	case awaitsOperator(j):
		removeJob(v, c.Number)
		return meta.Result{}
	}
	return c.cancel(v, now, "an operator canceled it")
}

// cancel ends the work with this number.
func (c Kill) cancel(v *meta.View, now time.Time, why string) meta.Result {
	if i := slices.IndexFunc(v.Definitions, func(d meta.Definition) bool { return d.ID == c.Number }); i >= 0 && c.Number != 0 {
		return killDefinition(v, v.Definitions[i], now, why)
	}

	killed := stopRound(&v.Balance, c.Number, now, why) || killSplit(v, c.Number) ||
		endSwitchover(v, c.Number, why) || killComparison(v, c.Number, now)
	for i := range v.Groups {
		if m := &v.Groups[i].Move; c.Number != 0 && (m.Number == c.Number || m.Round == c.Number) {
			stopRound(&v.Balance, m.Round, now, why)
			*m, killed = meta.Move{}, true
		}
	}

	if !killed {
		return Reject(errcode.NoTransaction,
			"Transaction not exist: %d has finished or never existed: "+
				"SHOW TRANSACTIONS shows an id for each transaction that can be canceled",
			c.Number)
	}
	return meta.Result{}
}
