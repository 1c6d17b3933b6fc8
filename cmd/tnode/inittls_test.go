package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/setup"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/certs"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

func TestInitTLS(t *testing.T) {
	dir := t.TempDir()
	succeeds := func(args string) bool {
		return run(t.Context(), append([]string{"tnode", "init", "-c", dir}, strings.Fields(args)...)) == 0
	}
	read := func(name string) string {
		text, _ := os.ReadFile(filepath.Join(dir, name)) // empty if it is missing
		return string(text)
	}
	const hosts = " a.plant.test b.plant.test"
	if succeeds("--tls --set fqdn=b.plant.test"+hosts) || read(setup.CAKeyName) != "" {
		t.Fatal("the second host has created a CA")
	}
	if !succeeds("--tls --tls-names hub.example.org --set serviceAddress=192.0.2.50/24 --set fqdn=a.plant.test" + hosts) {
		t.Fatal("the first host has failed")
	}
	key := read(setup.CAKeyName)
	for _, step := range []struct {
		args     string
		addsName bool
	}{
		{"--tls", false},
		{"--tls-names b.plant.test,hub.example.org", false},
		{"--tls-names mail.plant.test", true},
		{"--tls --tls-names mail.example.net", true},
		{"--set serviceAddress=192.0.2.51/24", true},
		{"--tls", false},
	} {
		before := read(setup.CACertName)
		if !succeeds(step.args) || read(setup.CAKeyName) != key {
			t.Fatalf("%s has failed, or has changed the key", step.args)
		}
		if changed := read(setup.CACertName) != before; changed != step.addsName {
			t.Errorf("%s: ca.crt has changed: %t, want %t", step.args, changed, step.addsName)
		}
	}
}

// The service's user may own the configuration, as in the image, and must not choose a file that root writes.
func TestOnlyTheFlagPlacesANewCAElsewhere(t *testing.T) {
	dir, key := t.TempDir(), filepath.Join(t.TempDir(), "site.key")
	vtest.Must(t, os.WriteFile(filepath.Join(dir, conf.FileName), []byte("tlsCAKey "+key+"\n"), 0o600))
	mustRunTnode(t, "init", "-c", dir, "--tls", "localhost")
	if _, err := os.Stat(key); err == nil {
		t.Fatal("the file that tlsCAKey names was created")
	}

	mustRunTnode(t, "init", "-c", dir, "--tls", "--ca-key", key)
	if _, err := os.Stat(key); err != nil {
		t.Error("the file of --ca-key was not created")
	}
}

func TestRepeatedInitKeepsTheCA(t *testing.T) {
	dir, key := t.TempDir(), filepath.Join(t.TempDir(), "site.key")
	command := []string{"init", "-c", dir, "--tls", "--ca-key", key, "localhost"}
	mustRunTnode(t, command...)
	first := string(contentOf(t, key))

	vtest.Must(t, os.Remove(key)) // a careful operator leaves no copy of a key
	mustRunTnode(t, command...)
	if string(contentOf(t, filepath.Join(dir, setup.CAKeyName))) != first || string(contentOf(t, key)) != first {
		t.Error("the CA was replaced")
	}
}

// The file of --ca-key may still have a CA that was stolen, and has since been replaced.
func TestRepeatedInitKeepsAReplacedCA(t *testing.T) {
	dir, key := t.TempDir(), filepath.Join(t.TempDir(), "site.key")
	own := filepath.Join(dir, setup.CAKeyName)
	command := []string{"init", "-c", dir, "--tls", "--ca-key", key, "localhost"}
	mustRunTnode(t, command...)

	vtest.Must(t, os.Remove(own))
	mustRunTnode(t, "init", "-c", dir, "--tls")
	replacement := string(contentOf(t, own))
	expectExit(t, 2, "has another CA", command)
	if string(contentOf(t, own)) != replacement {
		t.Error("the former CA is back")
	}

	vtest.Must(t, os.Remove(own)) // as the error advises
	mustRunTnode(t, command...)
	if string(contentOf(t, own)) != string(contentOf(t, key)) {
		t.Error("the CA was not copied")
	}
}

// A cluster at level 4 cannot store the new name.
func TestNamesAreAddedOnlyAfterTheUpgrade(t *testing.T) {
	dir, data := t.TempDir(), t.TempDir()
	mustRunTnode(t, "init", "-c", dir, "--tls", "--set", "fqdn=a.plant.test", "--set", "dataDir="+data, "a.plant.test", "b.plant.test")
	vtest.Must(t, record.SaveView(data, &meta.View{NextDnode: 1, Level: level.Fourth}))
	expectExit(t, exitUsage, "before all hosts are upgraded", []string{"init", "-c", dir, "--tls-names", "c.plant.test"})
	mustRunTnode(t, "init", "-c", dir, "--tls-names", "b.plant.test")
}

// startWithTLS starts a single host with a new CA, and returns it with its first ca.crt.
func startWithTLS(t *testing.T, flags ...string) (*programs.Process, []byte) {
	h := testhost.NewHost(t, "", "")
	mustRunTnode(t, append([]string{"init", "-c", h.Conf, "--tls"}, flags...)...)
	programs.Query(t, startHost(t, h), "CREATE DATABASE plant")
	return h, caOf(t, h)
}

func caOf(t *testing.T, h *programs.Process) []byte {
	return contentOf(t, filepath.Join(h.Dir, setup.CACertName))
}

func restartHost(t *testing.T, h *programs.Process) {
	h.Stop()
	startHost(t, h)
}

// handshake connects to h as a client that has dialled name, and trusts the certificates in a file.
func handshake(h *programs.Process, name string, file []byte) error {
	trust := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: name}
	trust.RootCAs.AppendCertsFromPEM(file)
	conn, err := tls.Dial("tcp", h.HTTP, trust)
	if err != nil {
		return err
	}
	return conn.Close()
}

func awaitHandshake(t *testing.T, h *programs.Process, name string, file func() []byte) {
	t.Helper()
	programs.AwaitSeen(t, "a client verifies "+name, func() (bool, string) {
		err := handshake(h, name, file())
		return err == nil, fmt.Sprint(err)
	})
}

func awaitListed(t *testing.T, h *programs.Process, name string) {
	programs.Await(t, name+" is listed", func() bool { return strings.Contains(mustRunTnode(t, "settings", "-c", h.Conf), name) })
}

// joinAs adds a host with a loopback address as its name to the cluster of inviter.
func joinAs(t *testing.T, inviter *programs.Process, address string) *programs.Process {
	h := testhost.NewHost(t, "", "")
	h.Configure("fqdn "+address, "bind "+address)
	h.HTTP = strings.Replace(h.HTTP, "127.0.0.1", address, 1)
	_, invitation, _ := runPiped(t, "", "invite", "-c", inviter.Conf)
	mustRunTnode(t, append([]string{"join", "-c", h.Conf}, strings.Fields(invitation)[2:]...)...)
	return h
}

func TestLaterHostAndNameReachAllHosts(t *testing.T) {
	t.Parallel()
	a, first := startWithTLS(t, "--tls-names", "old.plant.test,203.0.113.5")
	c := joinAs(t, a, "127.0.0.3")
	startHost(t, c)
	awaitHandshake(t, c, "127.0.0.3", func() []byte { return caOf(t, a) })

	// The first name is no longer in any configuration file, and the second never is in that of a.
	a.Configure("tlsNames 203.0.113.5")
	a.Stop()
	mustRunTnode(t, "init", "-c", c.Conf, "--set", "tlsNames=new.plant.test")
	c.Stop()
	c.Start()
	startHost(t, a)
	for _, h := range []*programs.Process{a, c} {
		awaitHandshake(t, h, "new.plant.test", func() []byte { return caOf(t, a) })
		vtest.Must(t, handshake(h, "old.plant.test", first))
	}
	vtest.Must(t, handshake(a, "203.0.113.5", first)) // as through NAT
	if !bytes.Equal(caOf(t, a), caOf(t, c)) {
		t.Error("the hosts have different files ca.crt")
	}
	if later := joinAs(t, a, "127.0.0.4"); handshake(c, "new.plant.test", caOf(t, later)) != nil {
		t.Error("tnode join has written a ca.crt that lacks a name")
	}
}

func TestOnlyAHostsConfigurationAddsAName(t *testing.T) {
	t.Parallel()
	h, first := startWithTLS(t)
	mustRunTnode(t, "sql", "-c", h.Conf, "-s", "CREATE DNODE 'mail.plant.test:6030' PROOF '9634-1e9d-514f-dd3b-7628'")
	checkTnodeFails(t, "SQL cannot set", "sql", "-c", h.Conf, "-s", "ALTER CLUSTER SET certificateNames 'mail.plant.test'")
	mustRunTnode(t, "init", "-c", h.Conf)
	restartHost(t, h)
	if handshake(h, "mail.plant.test", caOf(t, h)) == nil || !bytes.Equal(caOf(t, h), first) {
		t.Error("a statement has added a name")
	}
}

func TestMistakenNameCanBeDropped(t *testing.T) {
	t.Parallel()
	h, first := startWithTLS(t)
	mustRunTnode(t, "init", "-c", h.Conf, "--tls-names", "example.com")
	restartHost(t, h)
	awaitListed(t, h, "example.com")

	mustRunTnode(t, "init", "-c", h.Conf, "--set", "tlsNames=")
	forget := []string{"settings", "-c", h.Conf, "certificateNames", "DEFAULT"}
	expectExit(t, 0, "restart that host", forget)
	awaitListed(t, h, "example.com")

	restartHost(t, h)
	mustRunTnode(t, forget...)
	programs.Await(t, "ca.crt lacks the name", func() bool { return bytes.Equal(caOf(t, h), first) })
}

func TestRebuildUnderAnotherName(t *testing.T) {
	t.Parallel()
	h, first := startWithTLS(t, "--tls-names", "old.plant.test")
	mustRunTnode(t, "init", "-c", h.Conf, "--set", "tlsNames=later.plant.test")
	restartHost(t, h)
	second, key, dir := caOf(t, h), newRecoveryKey(t, h), filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-c", h.Conf, dir)
	burn(t, h)

	h.Configure("bind 127.0.0.3")
	h.HTTP = strings.Replace(h.HTTP, "127.0.0.1", "127.0.0.3", 1)
	endPoint := strings.Replace(h.Peer, "127.0.0.1", "127.0.0.3", 1)
	command := []string{"init", "-c", h.Conf, "--from", dir, "--recovery-key", key, "--set", "fqdn=127.0.0.3", endPoint}
	expectExit(t, 0, "The CA now covers 127.0.0.3.", command)
	startHost(t, h)
	vtest.Must(t, handshake(h, "old.plant.test", first)) // or its client would give up during the restore
	mustRunTnode(t, command...)
	vtest.Must(t, handshake(h, "later.plant.test", second))
	vtest.Must(t, handshake(h, "127.0.0.3", caOf(t, h)))
}

// A machine may get its name from DHCP.
func TestMachineNameIsNotAdded(t *testing.T) {
	ca, err := certs.NewCA([]string{"a.plant.test"}, time.Now())
	vtest.Must(t, err)
	config := conf.Config{FQDN: "mail.plant.test", DataDir: t.TempDir()}
	_, err = node.OpenCertificates(config, keyfile.Secrets{CA: ca}, slog.Default())
	if err == nil || !strings.Contains(err.Error(), "--set fqdn=mail.plant.test") {
		t.Errorf("got %v, want a refusal with a remedy", err)
	}
}

// replaceCA runs the first step of "Replace the CA".
func replaceCA(t *testing.T, h *programs.Process) {
	vtest.Must(t, os.Remove(filepath.Join(h.Dir, setup.CAKeyName)))
	expectExit(t, 0, "also has the old CA", []string{"init", "-c", h.Conf, "--tls"})
}

func TestReplaceCAKeepsCollectors(t *testing.T) {
	t.Parallel()
	h, stolen := startWithTLS(t, "--tls-names", "old.plant.test")
	awaitListed(t, h, "old.plant.test")
	mustRunTnode(t, "init", "-c", h.Conf, "--set", "tlsNames=")
	replaceCA(t, h)
	mustRunTnode(t, "init", "-c", h.Conf, "--tls") // it can be repeated
	_, during, _ := runPiped(t, "", "collector", "add", "during", "-c", h.Conf, "--database", "plant")
	vtest.Must(t, handshake(h, "old.plant.test", []byte(during)))

	restartHost(t, h)
	vtest.Must(t, handshake(h, "old.plant.test", []byte(during)))
	programs.Await(t, "the stolen CA is removed", func() bool { return !bytes.Contains(caOf(t, h), stolen) })
	_, after, _ := runPiped(t, "", "collector", "add", "after", "-c", h.Conf, "--database", "plant")
	vtest.Must(t, handshake(h, "old.plant.test", []byte(after)))
	if strings.Count(after, "BEGIN CERTIFICATE") != 1 {
		t.Errorf("the collector still trusts the stolen CA:\n%s", after)
	}
}

// serveBackupJobs does for h what tnoded-backup.socket does under systemd.
func serveBackupJobs(t *testing.T, h *programs.Process) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "unix", filepath.Join(h.Dir, "backup.sock"))
	vtest.Must(t, err)
	var server sync.WaitGroup
	t.Cleanup(func() {
		listener.Close()
		server.Wait()
	})

	server.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			runBackupJob(t, conn.(*net.UnixConn))
		}
	})
}

// runBackupJob runs a job in its own process, like tnoded-backup@.service, and closes conn.
func runBackupJob(t *testing.T, conn *net.UnixConn) {
	defer conn.Close()
	socket, err := conn.File()
	if err != nil {
		t.Error(err)
		return
	}
	defer socket.Close()

	job := exec.CommandContext(t.Context(), os.Args[0], "backup", "job")
	job.Env = append(os.Environ(), "RUN_AS_TNODE=1")
	job.Stdin, job.Stdout = socket, socket
	_ = job.Run() // the host repeats a job without a result
}

func TestRebuildHasTheNewestCA(t *testing.T) {
	// Not parallel: a job's process could inherit the lock on the backup directory of another test.
	h, stolen := startWithTLS(t)
	serveBackupJobs(t, h)
	key, dir := newRecoveryKey(t, h), t.TempDir()
	nightly := `{"dir":"` + dir + `","at":"02:30","keep":14,"local_disk":true}`
	vtest.Must(t, testhost.DialSocket(t, h).SetSetting(t.Context(), conf.BackupSchedule, nightly))
	awaitJobs := func(n int) {
		programs.Await(t, "the host's job ends", func() bool { return h.CountLog("scheduled backups are up to date") >= n })
	}
	awaitJobs(1)

	// The last restart changes nothing, and must add no backup.
	for i, step := range []struct {
		change  func()
		backups int
	}{
		{func() { replaceCA(t, h) }, 2},
		{func() { mustRunTnode(t, "init", "-c", h.Conf, "--tls-names", "later.plant.test") }, 3},
		{func() {}, 3},
	} {
		step.change()
		restartHost(t, h)
		awaitJobs(i + 2)
		if all, _ := filepath.Glob(dir + "/*/0*"); len(all) != step.backups {
			t.Fatalf("step %d: got %v, want %d backups", i, all, step.backups)
		}
	}

	newest := caOf(t, h)
	burn(t, h)
	mustRunTnode(t, "init", "-c", h.Conf, "--from", dir, "--recovery-key", key)
	h.Start()
	awaitHandshake(t, h, "later.plant.test", func() []byte { return newest })
	if handshake(h, "127.0.0.1", stolen) == nil {
		t.Error("the rebuilt site uses the stolen CA")
	}
}

func TestReplaceCAOfSink(t *testing.T) {
	t.Parallel()
	source, _ := startWithTLS(t)
	sink, _ := startWithTLS(t)
	password := filepath.Join(t.TempDir(), "root.txt")
	vtest.Must(t, os.WriteFile(password, []byte("taosdata"), 0o600))
	start := []string{"pipe", "start", "-c", source.Conf, "-i", "twin", "--sink-ca", filepath.Join(sink.Dir, setup.CACertName)}
	login := []string{"--sink-user", "root", "--sink-password-file", password}
	mustRunTnode(t, slices.Concat(start, login, []string{"--merge", "-t", "https://" + sink.HTTP})...)
	mustRunTnode(t, start...) // an unchanged CA needs no login

	replaceCA(t, sink)
	checkTnodeFails(t, "--sink-user", start...)
	mustRunTnode(t, slices.Concat(start, login)...)
	restartHost(t, sink)
	mustRunTnode(t, "sql", "-c", source.Conf, "-s", "CREATE TABLE plant.t (ts TIMESTAMP, v INT); INSERT INTO plant.t VALUES (NOW, 4711)")
	programs.AwaitSeen(t, "the row arrives", func() (bool, string) {
		_, out := runTnode(t, "sql", "-c", sink.Conf, "-s", "SELECT v FROM plant.t")
		return strings.Contains(out, "4711"), out
	})
}

func TestUnwritableCAFileRaisesAlarm(t *testing.T) {
	t.Parallel()
	h, _ := startWithTLS(t)
	file := filepath.Join(h.Dir, setup.CACertName)
	h.Stop()
	vtest.Must(t, errors.Join(os.Remove(file), os.Mkdir(file, 0o755))) // permissions do not stop root
	c := testhost.DialSocket(t, h.Start())
	programs.Await(t, "the host serves", func() bool { return h.CountLog("msg=serving") == 2 })
	programs.AwaitCell(t, c, "SHOW ALARMS", "description", "must not be given to clients")

	vtest.Must(t, os.Remove(file))
	mustRunTnode(t, "init", "-c", h.Conf)
	programs.Await(t, "the alarm ends", func() bool { return !strings.Contains(programs.ActiveAlarms(t, c), "CERTIFICATE") })
}

func TestInitAddsTLSNames(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tnode.cfg")
	for _, step := range []struct{ args, want string }{
		{"--tls-names db.plant.test --set fqdn=a.plant.test a.plant.test", "db.plant.test"},
		{"--tls-names hub.plant.test", "db.plant.test,hub.plant.test"},
		{"--tls-names db.plant.test", "db.plant.test,hub.plant.test"},
		{"--set tlsNames=hub.plant.test", "hub.plant.test"},
	} {
		code := run(t.Context(), append([]string{"tnode", "init", "-c", path}, strings.Fields(step.args)...))
		text, err := os.ReadFile(path)
		if code != 0 || err != nil || !strings.Contains(string(text), " "+step.want+"\n") {
			t.Errorf("%s: got exit code %d and %v, want tlsNames %s", step.args, code, err, step.want)
		}
	}
}

// A restart reads the certificate again, whereas a retry would fail forever.
func TestLeaseRunEndsOnTLSError(t *testing.T) {
	if !endsLeaseRun(fmt.Errorf("request: %w", client.ErrTLS)) {
		t.Error("tnode lease run keeps waiting for a host whose certificate it rejects")
	}
}

func TestAdviceForUncoveredName(t *testing.T) {
	mismatch := x509.HostnameError{Certificate: &x509.Certificate{DNSNames: []string{"a.example.com"}}, Host: "a"}
	err := withExitCode(fmt.Errorf("%w: %w", client.ErrTLS, &tls.CertificateVerificationError{Err: mismatch}))
	if !strings.Contains(err.Error(), "a name that the certificate covers") {
		t.Errorf("got %v, want advice about the name", err)
	}
}
