package clients

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file tests TDengine's Java and Python drivers, which use the WebSocket protocol.

const createPlant = "CREATE DATABASE plant REPLICA 2"

func (p pair) java(args ...string) *programs.Process { return p.javaWith("jdbc", args...) }

// javaWith prepares a Java program with one of the installed versions of the driver.
func (p pair) javaWith(driver string, args ...string) *programs.Process {
	return p.command("java", append([]string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", installed(driver + "/*")}, args...)...)
}

func (p pair) python(args ...string) *programs.Process {
	return p.command(installed("python/bin/python"), args...)
}

// startWriter starts a program that writes to plant.meters until it reads a line. finish ends the
// program, checks that each cluster has exactly the rows that it reports, and returns its output.
func startWriter(t testing.TB, program *programs.Process) (finish func(...pair) string) {
	input, keyboard, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { input.Close(); keyboard.Close() })
	program.Stdin = input
	program.Start()
	return func(clusters ...pair) string {
		fmt.Fprintln(keyboard)
		program.Wait(maxClientDelay)
		output := program.Output()
		for _, p := range clusters {
			programs.AwaitSeen(t, "the cluster has the acknowledged rows", func() (bool, string) {
				want := fmt.Sprintf("wrote %d rows", p.rowCount("plant.meters")())
				return strings.Contains(output, want), want
			})
		}
		return output
	}
}

func TestDriverJavaExample(t *testing.T) {
	t.Parallel()
	p := installPair(t)
	master, program := p.Master("plant"), p.java(example("java/Meters.java"))
	// The driver connects to the first host.
	program.Env = append(program.Env, "TNODE_HOST1="+p.Hosts[master].HTTP, "TNODE_HOST2="+p.Hosts[1-master].HTTP)
	finish := startWriter(t, program)
	p.killMaster("plant", p.batchCount())
	checkAverage(t, finish(p))
}

func TestDriverPythonExample(t *testing.T) {
	t.Parallel()
	p := installPair(t)
	finish, progress := startWriter(t, p.python(example("python/meters.py"))), p.batchCount()
	p.killHost(1-p.killMaster("plant", progress), progress) // the driver may have chosen either host
	checkAverage(t, finish(p))
}

// batchCount counts the batches of an example, each of which has one row for this table.
func (p pair) batchCount() func() int { return p.rowCount("plant.meter0") }

func checkAverage(t testing.TB, output string) {
	if t.Log(output); !strings.Contains(output, "232.0") {
		t.Error("the result of the query is missing")
	}
}

func TestDriverFeatures(t *testing.T) {
	t.Parallel()
	for file, command := range map[string]func(pair, ...string) *programs.Process{"Features.java": pair.java, "features.py": pair.python} {
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			program := command(startPair(t, createPlant+" PRECISION 'ns'"), "testdata/"+file).Start()
			if program.Wait(maxClientDelay); !strings.Contains(program.Output(), "passed\n") {
				t.Error("the program has failed")
			}
		})
	}
}

// TestDriverVersions runs the same prepared statements with each version of the JDBC driver.
func TestDriverVersions(t *testing.T) {
	t.Parallel()
	p := startPair(t)
	var started []*programs.Process
	for _, driver := range []string{"jdbc32", "jdbc34", "jdbc38", "jdbc"} {
		programs.Query(t, p.Client, "CREATE DATABASE "+driver+" REPLICA 2")
		started = append(started, p.javaWith(driver, "testdata/Prepared.java", driver).Start())
	}
	for _, program := range started {
		if program.Wait(maxClientDelay); !strings.Contains(program.Output(), "passed\n") {
			t.Errorf("%v has failed", program.Args)
		}
	}
}

// TestDriverActiveActive runs a program with slaveClusterHost, first against the two hosts of a pair,
// and then against two clusters that replicate to each other.
func TestDriverActiveActive(t *testing.T) {
	t.Parallel()
	a := startPair(t, createPlant, "CREATE TABLE plant.meters (ts TIMESTAMP, stored TIMESTAMP)", "CREATE USER app PASS 'something'", "GRANT WRITE ON plant.* TO app")
	master := a.Master("plant")
	finish := startWriter(t, a.java("testdata/ActiveActive.java", a.Hosts[master].HTTP, a.Hosts[1-master].HTTP))
	a.awaitProgress("at the start", a.rowCount("plant.meters"))
	a.killHost(master, a.rowCount("plant.meters"))
	finish(a)

	programs.Query(t, a.Client, "DELETE FROM plant.meters")
	b := startPair(t)
	if code, out := programs.Run(t, "", "tnode", "pipe", "start", "-f", "http://"+a.Hosts[0].HTTP, "-t", "http://"+b.Hosts[0].HTTP, "--both", "--users"); code != 0 {
		t.Fatal(out)
	}
	programs.Await(t, "the account is replicated", func() bool {
		return strings.Contains(fmt.Sprint(programs.Query(t, b.Client, "SHOW GRANTS").Data), "app")
	})
	finish = startWriter(t, a.java("testdata/ActiveActive.java", a.Hosts[0].HTTP, b.Hosts[0].HTTP))
	b.awaitProgress("before the cluster is lost", b.rowCount("plant.meters"))
	for _, process := range a.Processes() {
		process.StopWith(syscall.SIGKILL)
	}
	b.awaitProgress("while the cluster is down", b.rowCount(fmt.Sprint("plant.meters WHERE stored > ", time.Now().UnixMilli())))
	for _, process := range a.Processes() {
		process.Start()
	}
	finish(a, b)
}
