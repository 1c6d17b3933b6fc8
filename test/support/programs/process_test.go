package programs

import (
	"syscall"
	"testing"
)

func TestHasExited(t *testing.T) {
	p := newProcess(t, "sleep", 0, 0)
	p.BinDir, p.Args = "", []string{"1000"}
	p.Start().Freeze()
	if p.hasExited() {
		t.Error("a frozen process counts as exited")
	}
	if err := p.Cmd.Process.Signal(syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	Await(t, "the exit is noticed", p.hasExited)
}
