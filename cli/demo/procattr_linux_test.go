package demo

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// If parentLog is set in the environment, the test binary acts as a demo that starts one child
// and waits to be killed.
const (
	parentLog   = "TARBITRATOR_DEMO_PARENT"
	parentKeeps = "TARBITRATOR_DEMO_KEEPS"
)

func TestMain(m *testing.M) {
	if log := os.Getenv(parentLog); log != "" {
		p := &process{name: "child", path: "/bin/sleep", args: []string{"600"}, log: log, keep: os.Getenv(parentKeeps) != ""}
		if err := p.start(); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		fmt.Println(p.pid())
		<-p.done
		return
	}
	os.Exit(m.Run())
}

// Killing the demo also kills its children, unless Config.Keep is set.
func TestChildrenDieWithTheDemo(t *testing.T) {
	kept, pid := killedParent(t, parentKeeps+"=1")
	defer syscall.Kill(pid, syscall.SIGKILL)
	stat, _ := killedParent(t)
	for end := time.Now().Add(wait.Limit); isRunning(stat); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the child still runs after the demo was killed")
		}
	}
	if !isRunning(kept) { // it has had more time to exit than the other child
		t.Error("a kept child exited with the demo")
	}
}

// killedParent starts a demo with one child and kills the demo. It returns the path of the child's
// /proc stat file and its PID.
func killedParent(t *testing.T, env ...string) (stat string, pid int) {
	t.Helper()
	parent := exec.Command(os.Args[0])
	parent.Env = append(append(os.Environ(), parentLog+"="+filepath.Join(t.TempDir(), "log")), env...)
	out, err := parent.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := parent.Start(); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	if pid, err = strconv.Atoi(strings.TrimSpace(line)); err != nil {
		t.Fatal(err)
	}
	if stat = filepath.Join("/proc", strconv.Itoa(pid), "stat"); !isRunning(stat) {
		t.Fatalf("the child does not run: %q", line)
	}
	if err := parent.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = parent.Wait() // it was killed
	return stat, pid
}

// isRunning reports whether a process exists and is not a zombie.
func isRunning(stat string) bool {
	b, err := os.ReadFile(stat)
	_, state, ok := strings.Cut(string(b), ") ")
	return err == nil && ok && state[0] != 'Z' && state[0] != 'X'
}
