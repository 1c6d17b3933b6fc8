package clients

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/programs"
)

// This file tests TDengine's Java and Python drivers, which use the WebSocket protocol.

const createPlant = "CREATE DATABASE plant REPLICA 2"

func (p pair) java(args ...string) *programs.Process {
	return p.command("java", append([]string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", installed("jdbc/*")}, args...)...)
}

func (p pair) python(args ...string) *programs.Process {
	return p.command(installed("python/bin/python"), args...)
}

// startWriter starts a program that writes to plant.meters until it reads a line. finish ends the
// program, checks that each cluster has exactly the rows that it reports, and returns its output.
func startWriter(t *testing.T, program *programs.Process) (finish func(...pair) string) {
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

func TestDriverExamples(t *testing.T) {
	t.Parallel()
	for file, command := range map[string]func(pair, ...string) *programs.Process{"java/Meters.java": pair.java, "python/meters.py": pair.python} {
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			p := startPair(t, createPlant)
			finish, progress := startWriter(t, command(p, example(file))), p.rowCount("plant.meters")
			p.killHost(1-p.killMaster("plant", progress), progress) // the driver may have chosen either host
			output := finish(p)
			if t.Log(output); !strings.Contains(output, "232.0") {
				t.Error("the result of the query is missing")
			}
		})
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

// TestDriverActiveActive runs a program with slaveClusterHost, first against the two hosts of a pair,
// and then against two clusters that replicate to each other.
func TestDriverActiveActive(t *testing.T) {
	t.Parallel()
	a := startPair(t, createPlant, "CREATE TABLE plant.meters (ts TIMESTAMP, n INT)", "CREATE USER app PASS 'something'", "GRANT WRITE ON plant.* TO app")
	master := a.Master("plant")
	finish := startWriter(t, a.java("testdata/ActiveActive.java", a.Hosts[master].HTTP, a.Hosts[1-master].HTTP))
	a.awaitProgress("at the start", a.rowCount("plant.meters"))
	a.killHost(master, a.rowCount("plant.meters"))
	finish(a)

	programs.Query(t, a.Client, "DELETE FROM plant.meters")
	b := startPair(t)
	if code, out := programs.Run(t, "", "tnode", "replica", "start", "-f", "http://"+a.Hosts[0].HTTP, "-t", "http://"+b.Hosts[0].HTTP, "--both", "--users"); code != 0 {
		t.Fatal(out)
	}
	programs.Await(t, "the account is replicated", func() bool {
		return strings.Contains(fmt.Sprint(programs.Query(t, b.Client, "SHOW GRANTS").Data), "app")
	})
	finish = startWriter(t, a.java("testdata/ActiveActive.java", a.Hosts[0].HTTP, b.Hosts[0].HTTP))
	for _, sides := range [][2]pair{{a, b}, {b, a}} {
		lost, survivor := sides[0], sides[1]
		survivor.awaitProgress("before a cluster is lost", survivor.rowCount("plant.meters"))
		for _, process := range lost.Processes() {
			process.StopWith(syscall.SIGKILL)
		}
		survivor.awaitProgress("while a cluster is down", survivor.rowCount("plant.meters"))
		for _, process := range lost.Processes() {
			process.Start()
		}
		lost.AwaitHealthy()
	}
	finish(a, b)
}
