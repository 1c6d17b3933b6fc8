package requirements

import (
	"strings"
	"testing"
)

func TestDedicatedAccount(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	for _, db := range []string{"plant", "ship"} {
		a.Create(t, db, "VGROUPS 1")
		a.Write(t, db, 0, 10)
	}
	b.Create(t, "plant", "VGROUPS 1")
	b.Create(t, "payroll", "VGROUPS 1")
	account := func(t *testing.T, options ...string) string {
		t.Helper()
		name := a.Show(t, "SHOW PIPES").Want(t, 1, "sink_user=pipe_.*").Cell("sink_user")
		b.Show(t, "SHOW USERS").Want(t, 1, "name=pipe_.*").Want(t, 1, append(options, "name="+name, "sysinfo=0")...)
		return name
	}

	a.pipe(t, 0, "start -i p --merge -t "+b.Peer+" plant")
	first := account(t, "createdb=0", "importusers=0")
	b.Show(t, "SHOW GRANTS").Want(t, 1, "user_name="+first).Want(t, 1, "privilege=replicate", "db_name=plant")

	step(t, "more databases and users need more privileges, but no new password", func(t *testing.T) {
		a.Run(t, "CREATE USER ann PASS 'a long one'", "GRANT READ ON plant.* TO ann", "GRANT WRITE ON *.* TO ann")
		a.pipe(t, 0, "start -i p --users ship")
		converge(t, a, b, "ship", 10)
		if name := account(t, "createdb=1", "importusers=1"); name != first {
			t.Errorf("got the account %s, want %s", name, first)
		}
		b.AwaitRows(t, "SHOW GRANTS", "user_name=ann")
		b.Show(t, "SHOW GRANTS").Want(t, 1, "user_name=ann") // *.* would cover payroll
	})
	step(t, "a renewal replaces the account", func(t *testing.T) {
		a.pipe(t, 0, "start -i p --sink-user root")
		if account(t, "createdb=0", "importusers=1") == first {
			t.Error("the pipe still has its first account")
		}
		a.Write(t, "ship", 10, 20)
		converge(t, a, b, "ship", 20)
	})
	step(t, "the account is dropped with the pipe", func(t *testing.T) {
		a.pipe(t, 0, "remove p --force --both")
		b.Show(t, "SHOW USERS").Want(t, 0, "name=pipe_.*")
	})
}

// The sink accepts a grant only once it has the database, so the first transfer of users may be too
// early.
func TestStartWaitsForGrants(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.Run(t, "CREATE USER ann PASS 'a long one'")
	for _, db := range []string{"plant", "ship", "mine", "log"} {
		a.Create(t, db, "VGROUPS 1")
		a.Run(t, "GRANT READ ON "+db+".* TO ann")
	}
	out := checkCommand(t, command(t, "sh", "-c", "tnode pipe start --users -c "+a.Conf+" -t "+b.Peer+" 2>&1"), 0)
	b.Show(t, "SHOW GRANTS").Want(t, 3, "user_name=ann")
	if strings.Contains(out, "still lacks") {
		t.Error("it waited for the grant on log, which is not shipped")
	}
}

// The unix socket logs in as root without naming an account.
func TestAccountsOverSocket(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.Create(t, "plant", "VGROUPS 1")
	a.pipe(t, 0, "start -i p --both -t "+b.Peer)
	tnode(t, 0, "pipe start -i p --both --users -c "+a.Conf)
	a.Show(t, "SHOW USERS").Want(t, 1, "name=pipe_.*", "importusers=1")
	tnode(t, 0, "pipe remove p --both --force -c "+a.Conf)
	for _, s := range []*site{a, b} {
		s.Show(t, "SHOW USERS").Want(t, 0, "name=pipe_.*")
	}
}

func TestReplacedAccountIsReported(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	b.Run(t, "CREATE USER mirror PASS 'a long one'")
	mirror := " --sink-user mirror --sink-password-file " + writeFile(t, a.Dir, "password", "a long one")
	for _, sink := range []string{"", " -t " + b.Peer} {
		a.pipe(t, 0, "start -i p --sink-user root -t "+b.Peer)
		a.pipe(t, 0, "start -i p"+sink+mirror, "DROP USER "+a.Show(t, "SHOW PIPES").Cell("sink_user"))
	}
}
