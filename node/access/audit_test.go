package access

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// auditor returns a function that audits a statement by joe with a result, and returns what was logged.
func auditor(t *testing.T) func(statement string, result error) string {
	var log bytes.Buffer
	e := newController(nil, slog.New(slog.NewTextHandler(&log, nil)))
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
		e.AuditStatement(s, q, result)
		return log.String()
	}
}

var errDenied = &denial{}

func TestAudit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		audit := auditor(t)
		for _, c := range []struct {
			statement string
			err       error
			want      string // in the line; empty: no line
		}{
			{"CREATE USER ann PASS 'a secret'", nil, `msg="client change applied" user=joe from=10.0.0.7 statement="CREATE USER ann PASS '********'"`},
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

func TestAuditOfClientsThatRepeatOneStatement(t *testing.T) {
	var log bytes.Buffer
	e := newController(nil, slog.New(slog.NewTextHandler(&log, nil)))
	for i := range 10 {
		e.audit.logChange(Session{User: "joe", Address: fmt.Sprint(i % 2)}, "CREATE TABLE IF NOT EXISTS a", []string{"d.a"}, true)
	}
	if n := strings.Count(log.String(), msgChanged); n != 2 {
		t.Errorf("got %d lines, want one for each client", n)
	}
}

func TestAuditNamesAnObjectOnce(t *testing.T) {
	if got := auditor(t)("DROP TABLE "+strings.Repeat("IF EXISTS a, ", 10000)+"b", nil); strings.Count(got, "plant.a") != 1 {
		t.Errorf("a table that is named 10,000 times takes %d bytes", len(got))
	}
}
