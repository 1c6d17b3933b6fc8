package query

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/outcome"
)

// auditor returns a function that audits a statement by joe with a result, and returns what was logged.
func auditor(t *testing.T) func(statement string, result error) string {
	var log bytes.Buffer
	e := New(Config{}, nil, slog.New(slog.NewTextHandler(&log, nil)))
	s := Session{User: "joe", Address: "10.0.0.7", Database: "plant"}
	return func(statement string, result error) string {
		log.Reset()
		q, err := sql.Parse(statement)
		if err != nil {
			t.Fatal(err)
		}
		if insert, ok := q.(*sql.Insert); ok {
			insert.Next()
		}
		e.auditRefusal(s, q, q.Permissions(), result)
		e.auditStatement(s, q, result)
		return log.String()
	}
}

var errDenied = &sql.Error{Code: CodeDenied}

func TestAudit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		audit := auditor(t)
		for _, c := range []struct {
			statement string
			err       error
			want      string // in the line; empty: no line
		}{
			{"CREATE USER ann PASS 'a secret'", nil, `msg="changed by a client" user=joe from=10.0.0.7 statement="CREATE USER ann PASS '********'"`},
			{"DROP DATABASE plant", errDenied, `msg="permission denied" user=joe from=10.0.0.7`},
			{"DROP DATABASE plant", errDenied, ""},
			{"DROP DATABASE ship", errDenied, "DROP DATABASE ship"},
			{"SELECT 1 FROM a", errDenied, "SELECT FROM plant.a"},
			{"SELECT 2 FROM a", errDenied, ""},
			{"INSERT INTO b VALUES (1, 'private')", errDenied, `statement="INSERT INTO plant.b" `},
			{"DROP DATABASE ship", errors.New("no such database"), ""},
			{"DROP DATABASE ship", fmt.Errorf("lost: %w", consensus.ErrUnknownOutcome), msgChanged},
			{"CREATE DATABASE IF NOT EXISTS ship", nil, msgChanged},
			{"CREATE DATABASE IF NOT EXISTS ship", nil, ""},
			{"DROP DATABASE ship", nil, msgChanged},
			{"CREATE DATABASE IF NOT EXISTS ship", nil, msgChanged},
			{"GRANT READ ON *.* TO ann", nil, msgChanged},
			{"REVOKE READ ON *.* FROM ann", nil, msgChanged},
			{"GRANT READ ON *.* TO ann", nil, msgChanged},
			{"ALTER USER ann PASS 'one secret'", nil, msgChanged},
			{"ALTER USER ann PASS 'two secrets'", nil, msgChanged},
			{"SELECT 1", nil, ""},
			{"CREATE TABLE a USING b TAGS (1)", nil, ""},
			{"ALTER TABLE a SET TAG g = 1", nil, msgChanged},
			{"ALTER TABLE a SET TAG g = 2", nil, msgChanged},
			{"ALTER TABLE a SET TAG g = 1", nil, msgChanged},
			{"ALTER TABLE b SET TAG g = 2", nil, msgChanged},
			{"ALTER TABLE a SET TAG g = 1", nil, ""},
			{"ALTER TABLE plant.a SET TAG g = 3", nil, msgChanged},
			{"ALTER TABLE a SET TAG g = 1", nil, msgChanged},
			{"DELETE FROM a", nil, "objects=plant.a"},
			{"CREATE DATABASE IF NOT EXISTS ship", nil, msgChanged},
		} {
			if got := audit(c.statement, c.err); !strings.Contains(got, c.want) || (c.want == "") != (got == "") {
				t.Errorf("%s, %v: the log has %q, want %q", c.statement, c.err, got, c.want)
			}
		}
		time.Sleep(auditWindow)
		if audit("CREATE DATABASE IF NOT EXISTS ship", nil) == "" || audit("DROP DATABASE plant", errDenied) == "" {
			t.Error("the statements were not logged again in the next window")
		}
	})
}

func TestAuditNamesEveryObjectOfLongStatement(t *testing.T) {
	var statement strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&statement, "IF EXISTS decoy%d, ", i)
	}
	got := auditor(t)("DROP TABLE "+statement.String()+"other.victim", nil)
	if !strings.Contains(got, "other.victim") || strings.Count(got, "plant.decoy") != 1000 {
		t.Errorf("some tables are missing in:\n%s", got)
	}
}

func TestRefusalsAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		audit, all := auditor(t), ""
		for i := range 10 * maxRefusals {
			all += audit(fmt.Sprint("DROP TABLE t", i), errDenied)
		}
		if lines, notices := strings.Count(all, msgRefused), strings.Count(all, msgSuppressed); lines != maxRefusals || notices != 1 {
			t.Errorf("got %d refusals and %d notices, want %d and 1", lines, notices, maxRefusals)
		}
	})
}

func TestRefusalNamesMissingRight(t *testing.T) {
	const statement = "SELECT v FROM a WHERE note = 'private'"
	q, err := sql.Parse(statement)
	if err != nil {
		t.Fatal(err)
	}
	got := auditor(t)(statement, deniedError(Session{User: "joe", Database: "plant"}, q, q.Permissions()[0]))
	if want := `reason="user joe has no READ on plant.a (GRANT READ ON plant.a TO joe)"`; !strings.Contains(got, want) {
		t.Errorf("the log has %q, want %q", got, want)
	}
}

// newAuditedEngine returns a leader of the database d with the account joe, and its audit log.
func newAuditedEngine(t *testing.T) (*Engine, *bytes.Buffer) {
	l, log := newTestHost(t, nil), &bytes.Buffer{}
	l.view.Users = []mnode.User{{Name: "joe", Enabled: true, Grants: []mnode.Grant{{Database: "d", Read: true, Write: true, Replicate: true}}}, {Name: "root", Super: true}}
	l.engine.audit.log = slog.New(slog.NewTextHandler(log, nil))
	return l.engine, log
}

func TestAuditLinesAreBounded(t *testing.T) {
	if got := auditor(t)("DROP TABLE "+strings.Repeat("IF EXISTS a, ", 10000)+"b", nil); strings.Count(got, "plant.a") != 1 {
		t.Errorf("a table that is named 10,000 times takes %d bytes", len(got))
	}
	e, log := newAuditedEngine(t)
	s := Session{User: "joe", Database: strings.Repeat("\xff", 15000)}
	for _, statement := range []string{"DROP USER ann", "SELECT 1 FROM a"} {
		log.Reset()
		if _, err := e.Run(t.Context(), s, []byte(statement)); err == nil || log.Len() > 2500 {
			t.Errorf("%s: got %v and %d bytes of log", statement, err, log.Len())
		}
	}
	log.Reset()
	if e.AuditChange(s, "record a backup", s.Database); log.Len() > 2500 {
		t.Errorf("one object takes %d bytes", log.Len())
	}
}

// acceptingMnode accepts every command.
type acceptingMnode struct{ testHost }

func (*acceptingMnode) Exec(context.Context, mnode.Command) error { return nil }

func TestAuditBytesOfAnAccountAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		joe := mnode.User{Name: "joe", Enabled: true, CreateDB: true, Grants: []mnode.Grant{{Read: true, Write: true, Replicate: true}}}
		cluster := &acceptingMnode{testHost{view: &mnode.View{Users: []mnode.User{joe, {Name: "root", Super: true}}}}}
		e := New(Config{}, cluster, slog.New(slog.NewTextHandler(&log, nil)))
		statement := []byte("CREATE DATABASE d COMMENT '" + strings.Repeat("\x01", 1000) + "'")
		flood := func(user string) (took time.Duration) {
			log.Reset()
			began := time.Now()
			var clients sync.WaitGroup
			for range 20 {
				clients.Go(func() {
					for range 250 {
						if _, err := e.Run(t.Context(), Session{User: user}, statement); err != nil {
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
		s := Session{User: "joe"}
		for range 200 {
			e.AuditChange(s, string(statement))
		}
		began := time.Now()
		var waiting sync.WaitGroup
		for range 100 {
			for _, admit := range []func(context.Context, Session) (func(), error){e.AdmitPipe, e.AdmitList} {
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
			if _, err := e.AdmitList(t.Context(), Session{User: user}); err != nil || time.Since(began) > 0 {
				t.Errorf("%s: got %v after %v, want no delay", user, err, time.Since(began))
			}
		}
		waiting.Wait()
	})
}

func TestAuditOfClientsThatRepeatOneStatement(t *testing.T) {
	e, log := newAuditedEngine(t)
	for i := range 10 {
		e.audit.logChange(Session{User: "joe", Address: fmt.Sprint(i % 2)}, "CREATE TABLE IF NOT EXISTS a", []string{"d.a"}, true)
	}
	if n := strings.Count(log.String(), msgChanged); n != 2 {
		t.Errorf("got %d lines, want one for each client", n)
	}
}

func TestAuditNamesTablesThatARestoreCreates(t *testing.T) {
	e, log := newAuditedEngine(t)
	for _, name := range []string{"a", "b", "a"} {
		table := backup.Table{Name: name, Time: sql.Column{Name: "ts", Type: sql.TypeTimestamp, Length: 8}}
		table.Rows = sql.NewRows([]sql.Column{{Name: "v", Type: sql.TypeInt, Length: 4}}, 0)
		frame, err := backup.Pack([]backup.Table{table})
		if err == nil {
			_, err = e.Restore(t.Context(), Session{User: "joe"}, RestoreRequest{Database: "d", Frame: frame.Append(nil)})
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
	table := backup.Table{Name: strings.Repeat("\x01", 150), Time: sql.Column{Name: "ts", Type: sql.TypeTimestamp, Length: 8}}
	table.Rows = sql.NewRows([]sql.Column{{Name: "v", Type: sql.TypeInt, Length: 4}}, 0)
	frame, err := backup.Pack([]backup.Table{table})
	if err != nil {
		t.Fatal(err)
	}
	_, err = e.Restore(t.Context(), Session{User: "joe"}, RestoreRequest{Database: "d", Frame: frame.Append(nil)})
	if err == nil || strings.Contains(log.String(), "objects=") {
		t.Errorf("got %v, want a refusal and no table in:\n%s", err, log)
	}
}

// stuckMnode counts the commands that it gets, and finishes none.
type stuckMnode struct {
	testHost
	commands atomic.Int64
}

func (m *stuckMnode) Define(ctx context.Context, _ mnode.Define) error {
	m.commands.Add(1)
	<-ctx.Done()
	return ctx.Err()
}

func TestSchemaChangesAreLimitedPerAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := []mnode.Grant{{Read: true, Write: true}}
		cluster := &stuckMnode{testHost: testHost{view: &mnode.View{
			Users:     []mnode.User{{Name: "ann", Enabled: true, Grants: all}, {Name: "joe", Enabled: true, Grants: all}},
			Databases: []mnode.Database{{Name: "d", Ready: true, Groups: []id.Group{2}}},
		}}}
		e := New(Config{}, cluster, slog.New(slog.DiscardHandler))
		var clients sync.WaitGroup
		send := func(user string, n int) int64 {
			for range n {
				clients.Go(func() {
					if _, err := e.Run(t.Context(), Session{User: user}, []byte("DROP STABLE d.s")); err == nil || outcome.Coded(err).Code == CodeDenied {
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
