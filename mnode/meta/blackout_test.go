package meta

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
)

func TestFailoverRows(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	change := func(cause consensus.Cause, from id.Host, heard, elected int64) Failover {
		return Failover{
			Name: consensus.Leadership{Group: 1, Term: id.Term(elected)}, Cause: cause, From: from, To: 1,
			LastContact: at(heard), At: at(elected), Detection: at(elected).Sub(at(heard)),
		}
	}
	long := []Blackout{{From: at(100), Until: at(120), Master: 1}}
	brief := []Blackout{{From: at(100), Until: at(104), Master: 1}}

	for name, c := range map[string]struct {
		blackouts []Blackout
		failovers []Failover
		want      string // the cause, start and length of each row
	}{
		"all hosts restart":       {long, []Failover{change(consensus.CauseStart, 0, 119, 120)}, "start 100 20s"},
		"they restart quickly":    {brief, []Failover{change(consensus.CauseStart, 0, 103, 104)}, "start 100 4s"},
		"the master resumes":      {long, []Failover{change(consensus.CauseFrozen, 1, 120, 121)}, "frozen 100 21s"},
		"a message was read late": {long, []Failover{change(consensus.CauseKilled, 2, 120, 122)}, "killed 100 22s"},
		"the standby saw it all":  {long, []Failover{change(consensus.CauseKilled, 2, 101, 120)}, "killed 101 19s"},
		"no election":             {long, nil, "blackout 100 20s"},
		"brief, and no election":  {brief, nil, ""},
		"a transfer follows":      {long, []Failover{change(consensus.CauseMoved, 2, 120, 121)}, "moved back 120 1s, blackout 100 20s"},
		"other faults around it": {
			long, []Failover{change(consensus.CauseStopped, 2, 100, 101), change(consensus.CauseKilled, 2, 123, 124)},
			"killed 123 1s, blackout 100 20s, stopped 100 1s",
		},
		"a later start of one host": {long, []Failover{change(consensus.CauseStart, 0, 500, 501)}, "start unknown, blackout 100 20s"},
		"two blackouts": {
			append(long, Blackout{From: at(122), Until: at(150), Master: 1}),
			[]Failover{change(consensus.CauseStart, 0, 119, 120), change(consensus.CauseStart, 0, 149, 150)},
			"start 122 28s, start 100 20s",
		},
	} {
		var got []string
		for _, r := range (&View{Failovers: c.failovers, Blackouts: c.blackouts}).FailoverRows() {
			period := "unknown"
			if began, detection, _ := r.Times(); !began.IsZero() {
				period = fmt.Sprint(began.Unix(), " ", detection)
			}
			got = append(got, r.CauseName()+" "+period)
		}
		expect.Equal(t, strings.Join(got, ", "), c.want, name)
	}
}
