package clients

import (
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/readme"
)

// maxClientDelay is how long a client may take to start, or to notice a failure and retry.
const maxClientDelay = 90 * time.Second

func TestMain(m *testing.M) {
	if os.Getenv("CLIENTS_DIR") == "" {
		fmt.Println(`skipped: CLIENTS_DIR is not set; run "make clients"`)
		return
	}
	os.Exit(readme.Main(m, "../.."))
}

// installed returns the path of a file of the installation, such as "prometheus/bin/prometheus".
func installed(name string) string { return filepath.Join(os.Getenv("CLIENTS_DIR"), name) }

// example returns the path of a file in the examples directory.
func example(name string) string { return filepath.Join("../../examples", name) }

// A pair is two data hosts and an arbitrator.
type pair struct {
	*programs.Cluster
	password string // of root
	ca       string // the file that clients must trust; empty without TLS
}

// installPair sets up a pair on the loopback interface with the README's commands, so it has TLS, a password, and the
// database plant in nanoseconds. It then runs the statements, and waits until the pair is healthy.
func installPair(t testing.TB, statements ...string) pair {
	t.Helper()
	p := pair{Cluster: programs.NewCluster(t, 2), password: readme.Password}
	a, b := p.Hosts[0], p.Hosts[1]
	p.Arbitrator.Start()
	peers := strings.NewReplacer("a.example.com", a.Peer, "b.example.com", b.Peer, "w.example.com", p.Arbitrator.Peer)
	runOn(t, a, "", peers.Replace(readme.Command(t, "tnode init "))+" --set fqdn=127.0.0.1")
	a.Start().AwaitLog("msg=serving")
	runOn(t, a, p.password+"\n", "tnode password")
	runOn(t, b, "", runOn(t, a, "", "tnode invite"))
	b.Start().AwaitLog("msg=serving")

	p.ca = filepath.Join(a.Dir, "ca.crt")
	config := client.DefaultConfig()
	config.Password, config.TLS = p.password, p.trusted()
	p.Client = programs.DialWith(t, config, p.Hosts...)
	p.AwaitHealthy()

	addCollector, _, _ := strings.Cut(readme.Command(t, "tnode collector add"), ">")
	runOn(t, a, "", addCollector)
	return p.prepare(statements)
}

// runOn runs a tnode command for a host on this machine, and returns its standard output.
func runOn(t testing.TB, host *programs.Process, input, command string) string {
	t.Helper()
	cmd := exec.Command(programs.Path("tnode"), append(strings.Fields(command)[1:], "-c", host.Conf)...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), t.Output()
	out, err := cmd.Output()
	must(t, err)
	return string(out)
}

// trusted returns the TLS configuration for a client of p, which is nil without TLS.
func (p pair) trusted() *tls.Config {
	if p.ca == "" {
		return nil
	}
	config, err := client.TLS(p.ca, "", "")
	must(p.T, err)
	return config
}

// url returns the URL of one of the hosts.
func (p pair) url(endPoint string) string {
	if p.ca == "" {
		return "http://" + endPoint
	}
	return "https://" + endPoint
}

// startPair is like installPair, without TLS, password and database. It is for the tests of protocols, not of examples.
func startPair(t testing.TB, statements ...string) pair {
	t.Helper()
	return pair{Cluster: programs.NewCluster(t, 2).Start(), password: "taosdata"}.prepare(statements)
}

func (p pair) prepare(statements []string) pair {
	p.T.Helper()
	for _, statement := range statements {
		programs.Query(p.T, p.Client, statement)
	}
	p.AwaitHealthy()
	return p
}

// command prepares a client process with the variables that configure the examples. The caller may
// append to its Env, and then starts it. Its HTTP is a free address.
func (p pair) command(program string, args ...string) *programs.Process {
	p.T.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		p.T.Fatal(err)
	}
	c := programs.NewExternal(p.T, path)
	c.Args = args
	c.Env = []string{"TNODE_HOST1=" + p.Hosts[0].HTTP, "TNODE_HOST2=" + p.Hosts[1].HTTP, "TNODE_USER=root", "TNODE_PASSWORD=" + p.password}
	if p.ca != "" {
		c.Env = append(c.Env, "TNODE_CA="+p.ca)
	}
	return c
}

// rowCount returns a function that counts the rows of table, which is "db.name". The function
// returns the previous count if the query fails, for example because the table does not exist yet.
func (p pair) rowCount(table string) func() int {
	var count int64
	return func() int {
		if rows, err := p.Client.Query(p.T.Context(), "SELECT COUNT(*) FROM "+table); err == nil && len(rows.Data) > 0 {
			count, _ = rows.Int(0, 0) // COUNT is an integer
		}
		return int(count)
	}
}

// awaitProgress waits until progress has increased twice. The first increase may come from a request
// that was already in flight.
func (p pair) awaitProgress(when string, progress func() int) {
	p.T.Helper()
	for range 2 {
		before := progress()
		programs.AwaitAfter(p.T, maxClientDelay, "the client makes progress "+when, func() (bool, string) {
			return progress() > before, fmt.Sprint("still at ", before)
		})
	}
}

// killMaster calls killHost for the master of the first vgroup of database, and returns its index in Hosts.
func (p pair) killMaster(database string, progress func() int) int {
	p.T.Helper()
	p.awaitProgress("at the start", progress) // the client may have to create the database
	p.AwaitHealthy()
	master := p.Master(database)
	p.killHost(master, progress)
	return master
}

// killHost kills a host of a healthy pair, waits for progress without it, restarts it, and waits
// for health and more progress. progress counts the work of a client that runs until it is stopped.
func (p pair) killHost(host int, progress func() int) {
	p.T.Helper()
	p.Hosts[host].StopWith(syscall.SIGKILL)
	p.awaitProgress("while a host is down", progress)
	p.Hosts[host].Start()
	p.AwaitHealthy()
	p.awaitProgress("after the restart", progress)
}
