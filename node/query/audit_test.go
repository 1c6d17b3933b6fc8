package query

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// newAuditedEngine returns a leader of the database d with the account joe, and its audit log.
func newAuditedEngine(t *testing.T) (*Engine, *bytes.Buffer) {
	l, log := newTestHost(t, nil), &bytes.Buffer{}
	l.view.Users = []meta.User{{Name: "joe", Enabled: true, Grants: []meta.Grant{{Database: "d", Read: true, Write: true, Replicate: true}}}, {Name: "root", Super: true}}
	l.engine = newEngine(l.engine.config, l, slog.New(slog.NewTextHandler(log, nil)))
	return l.engine, log
}

func TestAuditLinesAreBounded(t *testing.T) {
	e, log := newAuditedEngine(t)
	s := access.Session{User: "joe", Database: strings.Repeat("\xff", 15000)}
	for _, statement := range []string{"DROP USER ann", "SELECT 1 FROM a"} {
		log.Reset()
		if _, err := e.Run(t.Context(), s, []byte(statement)); err == nil || log.Len() > 2500 {
			t.Errorf("%s: got %v and %d bytes of log", statement, err, log.Len())
		}
	}
	log.Reset()
	if e.access.AuditChange(s, "record a backup", s.Database); log.Len() > 2500 {
		t.Errorf("one object takes %d bytes", log.Len())
	}
}

func TestUnfinishedDeleteIsAudited(t *testing.T) {
	e, log := newAuditedEngine(t)
	for _, q := range []sql.Statement{&sql.Delete{Table: sql.TableName{Database: "d", Name: "s"}}, &sql.ResumeTransaction{ID: 7}} {
		for code, want := range map[uint16]bool{errcode.Killed: true, errcode.Conflict: true, errcode.Denied: false} {
			log.Reset()
			e.access.AuditStatement(access.Session{User: "root"}, q, meta.Errorf(code, "failed"))
			if strings.Contains(log.String(), q.String()) != want {
				t.Errorf("%s with code %#x: got %q", q, code, log)
			}
		}
	}
}

// acceptingMnode accepts every command.
type acceptingMnode struct{ testHost }

func (*acceptingMnode) Exec(context.Context, command.Command) error { return nil }

func TestAuditBytesOfAnAccountAreLimited(t *testing.T) {
	sample.SkipBulk(t)
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		joe := meta.User{Name: "joe", Enabled: true, CreateDB: true, Grants: []meta.Grant{{Read: true, Write: true, Replicate: true}}}
		cluster := &acceptingMnode{testHost{view: &meta.View{Users: []meta.User{joe, {Name: "root", Super: true}}}}}
		e := newEngine(Config{}, cluster, slog.New(slog.NewTextHandler(&log, nil)))
		statement := []byte("CREATE DATABASE d COMMENT '" + strings.Repeat("\x01", 1000) + "'")
		flood := func(user string) (took time.Duration) {
			log.Reset()
			began := time.Now()
			var clients sync.WaitGroup
			for range 20 {
				clients.Go(func() {
					for range 250 {
						if _, err := e.Run(t.Context(), access.Session{User: user}, statement); err != nil {
							t.Error(err)
							return
						}
					}
				})
			}
			clients.Wait()
			return time.Since(began)
		}
		if took := flood("joe"); log.Len() < 20e6 || log.Len() > 16<<20+int(took.Seconds()*(32<<10)) {
			t.Errorf("joe has logged %d bytes in %v", log.Len(), took)
		}
		if took := flood("root"); took > 0 {
			t.Errorf("root has waited for %v", took)
		}

		// Other endpoints are counted afterwards, and the next request waits.
		s := access.Session{User: "joe"}
		for range 200 {
			e.access.AuditChange(s, string(statement))
		}
		began := time.Now()
		var waiting sync.WaitGroup
		for range 100 {
			for _, admit := range []func(context.Context, access.Session) (func(), error){e.access.AdmitPipe, e.access.AdmitList} {
				waiting.Go(func() {
					leave, err := admit(t.Context(), s)
					if err == nil {
						leave()
					}
					if time.Since(began) < 20*time.Second {
						t.Errorf("got %v after %v, want a delay", err, time.Since(began))
					}
				})
			}
		}
		// The requests that wait occupy no gate.
		synctest.Wait()
		for _, user := range []string{"ann", "bob"} {
			if _, err := e.access.AdmitList(t.Context(), access.Session{User: user}); err != nil || time.Since(began) > 0 {
				t.Errorf("%s: got %v after %v, want no delay", user, err, time.Since(began))
			}
		}
		waiting.Wait()
	})
}

func TestAuditNamesTablesThatARestoreCreates(t *testing.T) {
	e, log := newAuditedEngine(t)
	for _, name := range []string{"a", "b", "a"} {
		table := format.Table{Name: name, Time: col.Column{Name: "ts", Type: col.TypeTimestamp, Length: 8}}
		table.Rows = col.NewRows([]col.Column{{Name: "v", Type: col.TypeInt, Length: 4}}, 0)
		frame, err := format.Pack([]format.Table{table})
		if err == nil {
			_, err = backupsOf(e).Restore(t.Context(), access.Session{User: "joe"}, backup.RestoreRequest{Database: "d", Frame: frame.Append(nil)})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if got := log.String(); strings.Count(got, "objects=d.a") != 1 || strings.Count(got, "objects=d.b") != 1 {
		t.Errorf("want each table once in:\n%s", got)
	}
}

func TestAuditOmitsInvalidNamesOfARestore(t *testing.T) {
	e, log := newAuditedEngine(t)
	table := format.Table{Name: strings.Repeat("\x01", 150), Time: col.Column{Name: "ts", Type: col.TypeTimestamp, Length: 8}}
	table.Rows = col.NewRows([]col.Column{{Name: "v", Type: col.TypeInt, Length: 4}}, 0)
	frame, err := format.Pack([]format.Table{table})
	if err != nil {
		t.Fatal(err)
	}
	_, err = backupsOf(e).Restore(t.Context(), access.Session{User: "joe"}, backup.RestoreRequest{Database: "d", Frame: frame.Append(nil)})
	if err == nil || strings.Contains(log.String(), "objects=") {
		t.Errorf("got %v, want a refusal and no table in:\n%s", err, log)
	}
}

// stuckMnode counts the commands that it gets, and finishes none.
type stuckMnode struct {
	testHost
	commands atomic.Int64
}

func (m *stuckMnode) Define(ctx context.Context, _ command.Define) error {
	m.commands.Add(1)
	<-ctx.Done()
	return ctx.Err()
}

func TestSchemaChangesAreLimitedPerAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := []meta.Grant{{Read: true, Write: true}}
		cluster := &stuckMnode{testHost: testHost{view: &meta.View{
			Users:     []meta.User{{Name: "ann", Enabled: true, Grants: all}, {Name: "joe", Enabled: true, Grants: all}},
			Databases: []meta.Database{{Name: "d", Ready: true, Groups: []id.Group{2}}},
		}}}
		e := newEngine(Config{}, cluster, slog.New(slog.DiscardHandler))
		var clients sync.WaitGroup
		send := func(user string, n int) int64 {
			for range n {
				clients.Go(func() {
					if _, err := e.Run(t.Context(), access.Session{User: user}, []byte("DROP STABLE d.s")); err == nil || outcome.Coded(err).Code == errcode.Denied {
						t.Errorf("got %v, want a timeout", err)
					}
				})
			}
			synctest.Wait()
			return cluster.commands.Swap(0)
		}
		if joe, ann := send("joe", 2000), send("ann", 1); joe != 32 || ann != 1 {
			t.Errorf("the mnode got %d statements of joe and %d of ann, want 32 and 1", joe, ann)
		}
		clients.Wait()
	})
}
