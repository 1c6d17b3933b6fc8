package command

import (
	"regexp"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

var (
	deleteRows = Define{Database: "d", Table: "s", Text: "DELETE FROM s", Delete: meta.EvalTime{Now: 1}}
	alterTable = Define{Database: "d", Table: "s", Text: "ALTER STABLE s", Alter: true}
	pipeJob    = CreatePipe{Name: "p", Change: PipeChange{All: true, Hosts: []string{"sink:6041"}}}
)

func TestWhichDeathsParkAJob(t *testing.T) {
	vgroups := 2 * meta.DefaultOptions().Vgroups
	split := SplitDatabase{Name: "d", Vgroups: vgroups, Hosts: slices.Repeat([][]id.Host{{1}}, vgroups)}
	move := MoveGroup{Group: firstVgroup, Hosts: []id.Host{1}}
	const never = 10
	for _, c := range []struct {
		start    Command
		end      AttemptEnd
		attempts int
	}{
		{deleteRows, Returned, never}, {deleteRows, Lost, 3}, {deleteRows, Crashed, 1},
		{split, Lost, never}, {split, Crashed, 1},
		{move, Lost, never}, {move, Crashed, 1},
		{BeginComparison{}, Lost, never}, {BeginComparison{}, Crashed, 1},
		{alterTable, Lost, never}, {alterTable, Crashed, 1},
		{pipeJob, Lost, never}, {pipeJob, Crashed, 1},
	} {
		v, run := newCluster()
		for _, n := range v.Databases[0].Groups {
			g := mutableGroup(v, n)
			g.State, v.Databases[0].Ready = meta.Formed, true
			if _, compares := c.start.(BeginComparison); compares {
				g.Members = append(g.Members, meta.Member{Dnode: 2})
			}
		}
		if r := run(c.start); r.Err != nil {
			t.Fatalf("%T: %v", c.start, r.Err)
		}
		job := uint64(v.Index)
		for boot := range uint64(never) {
			run(BeginAttempt{job, meta.Attempt{Dnode: 1, Boot: boot}})
			run(EndAttempt{job, meta.Attempt{Dnode: 1, Boot: boot}, c.end})
		}
		resume, err := Resume(v, job)
		_, retries := resume.(ResumeJob)
		if retries {
			c.start = resume
		}
		cancelled := err == nil && !retries
		parked, stopped := err == nil, len(v.StoredWork()) == 0
		if got := v.Job(job); got.Attempts != c.attempts || parked != (c.attempts != never) || stopped != cancelled {
			t.Errorf("%+v: got %+v", c, got)
		}
		if run(c.start); len(v.ParkedJobs()) > 0 {
			t.Errorf("%+v: still parked after a new start", c)
		}
	}
}

func TestKillKeepsSchemasEqual(t *testing.T) {
	v, run := newCluster()
	number := run(alterTable).Number
	run(Kill{uint64(v.Index)})
	if _, refusal := v.DefinitionState(number); refusal == nil || run(BeginAttempt{Job: uint64(v.Index - 1)}).Err == nil {
		t.Error("an ALTER was not cancelled before its first attempt")
	}
	run(alterTable)
	job := uint64(v.Index)
	run(BeginAttempt{Job: job})
	run(Kill{job})
	v.Databases[0].Ready = true // or it would skip the trash
	run(DropDatabase{Name: "d", Grace: meta.Grace{Dropped: 1, Until: 2}})
	run(UndropDatabase{Name: "d", Dropped: 1, As: "d"})
	run(Kill{job})
	if run(Kill{}); len(v.Definitions) != 1 {
		t.Error("an ALTER was cancelled after its first attempt")
	}
}

func TestParkedDeleteEndsWithItsTable(t *testing.T) {
	v, run := newCluster()
	run(EndDefinition{Number: run(deleteRows).Number, Refusal: meta.Errorf(1, "failed"), Park: true})
	parked := len(v.ParkedJobs())
	run(EndDefinition{Number: run(Define{Database: "d", Table: "s", Drop: true}).Number})
	if parked != 1 || len(v.Jobs) != 0 {
		t.Errorf("%d jobs were parked, and %d remain", parked, len(v.Jobs))
	}
}

func TestErrorOfAParkedDeleteNamesTheRemedy(t *testing.T) {
	for _, cause := range []string{"crashed", "no memory"} {
		v, run := newCluster()
		run(deleteRows)
		d := v.Definitions[0]
		if cause == "crashed" {
			run(BeginAttempt{Job: d.ID})
			run(EndAttempt{Job: d.ID, End: Crashed})
		} else {
			run(EndDefinition{Number: d.Number, Refusal: meta.Errorf(1, "no memory"), Park: true})
		}
		_, err := v.DefinitionState(d.Number)
		want := regexp.MustCompile(`parked: .*` + cause + `.*RESUME TRANSACTION \d+,.*KILL TRANSACTION \d+$`)
		if err == nil || err.Code != errcode.Killed || !want.MatchString(err.Text) {
			t.Errorf("%s: got %v", cause, err)
		}
	}
}

func TestLateReportOfACrashParksTheJob(t *testing.T) {
	for _, end := range []AttemptEnd{Returned, Lost, Crashed} {
		v, run := newCluster()
		run(deleteRows)
		job, a := uint64(v.Index), meta.Attempt{Dnode: 1, Boot: 1}
		run(BeginAttempt{job, a})
		run(EndAttempt{job, a, Silent})
		run(EndAttempt{job, a, Silent})
		if run(BeginAttempt{job, meta.Attempt{Dnode: 1, Boot: 2}}).Err == nil {
			t.Error("a host began an attempt before it reported the previous one")
		}
		run(EndAttempt{job, a, end})
		if j := v.Job(job); awaitsOperator(j) != (end == Crashed) || j.Failures != 1 || len(j.Expired) > 0 {
			t.Errorf("end %d: got %+v", end, j)
		}
	}
}

func TestKillOfAJobThatRetries(t *testing.T) {
	v, run := newCluster()
	for _, start := range []Command{pipeJob, alterTable} {
		run(start)
		job := uint64(v.Index)
		run(BeginAttempt{Job: job})
		run(EndAttempt{Job: job, End: Crashed})
		run(Kill{job})
	}
	if !v.Pipes[0].Stopped || !v.Definitions[0].Cancel || len(v.ParkedJobs()) > 0 {
		t.Errorf("got %+v, %+v and %+v", v.Pipes, v.Definitions, v.Jobs)
	}
}

func TestStoredStatementsEndWithTheirRights(t *testing.T) {
	write := meta.Grant{Database: "d", Write: true}
	for _, prohibition := range []Command{
		RevokeRights{User: "u", Grant: write}, DropUser{Name: "u"}, AlterUser{Name: "u", Account: Account{Enable: new(false)}},
	} {
		v, run := newCluster()
		for _, name := range []string{"u", "v"} {
			v.Users = append(v.Users, meta.User{Name: name, Enabled: true, Grants: []meta.Grant{write}})
			for _, d := range []Define{deleteRows, {Database: "d", Drop: true}, alterTable} {
				d.Account, d.Table = name, name
				run(d)
			}
			run(BeginAttempt{Job: uint64(v.Index)}) // so the ALTER must complete
		}
		run(prohibition)
		if len(v.Definitions) != 4 || !v.Definitions[0].Alter || len(v.ParkedJobs()) != 1 {
			t.Errorf("%T: got %+v and %+v", prohibition, v.Definitions, v.Jobs)
		}
	}
}

func TestAccountDoesNotEvictTheOutcomesOfAnother(t *testing.T) {
	v, run := newCluster()
	fail := func(account string) (meta.Request, meta.Definition) {
		request := meta.Request{Boot: 1, Seq: uint64(v.Index)}
		c := Define{Database: "d", Table: "s", Account: account, Delete: meta.EvalTime{Now: int64(v.Index)}}
		Envelope{Request: request, Command: c}.Apply(v, v.Index+1, 1)
		d := v.Definitions[0]
		run(EndDefinition{Number: d.Number, Refusal: meta.Errorf(1, "failed"), Park: true})
		return request, d
	}
	request, d := fail("modest")
	for range 2 * maxRecentResults {
		fail("greedy")
	}
	if _, refusal := v.DefinitionState(d.Number); refusal == nil || !v.HasResult(request) || v.Job(d.ID).Parked == "" {
		t.Errorf("refusal %v, result %t, job %+v", refusal, v.HasResult(request), v.Job(d.ID))
	}
}
