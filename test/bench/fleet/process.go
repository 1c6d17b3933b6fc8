package main

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// process is the running tarbitrator.
type process struct {
	cmd       *exec.Cmd
	dir, addr string
	uuid      id.UUID
}

func start() (*process, error) {
	dir, err := os.MkdirTemp("", "fleet")
	if err != nil {
		return nil, err
	}
	p := &process{dir: dir, addr: fmt.Sprintf("127.0.0.1:%d", *port)}
	keyFile := filepath.Join(dir, "enrol.key")
	if err := os.WriteFile(keyFile, hex.AppendEncode(nil, enrolKey[:]), 0o600); err != nil {
		os.RemoveAll(dir)
		return nil, err
	}
	p.cmd = exec.Command(filepath.Join(*bin, "tarbitrator"), "-p", fmt.Sprint(*port), "--bind", "127.0.0.1", "--data-dir", dir, "--enrol-key", keyFile)
	p.cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := p.cmd.Start(); err != nil {
		os.RemoveAll(dir)
		return nil, err
	}
	err = await("the arbitrator to start", func() bool {
		st, err := p.status()
		if err == nil {
			p.uuid, err = id.ParseUUID(st.Identity)
		}
		return err == nil
	})
	if err != nil {
		p.stop()
	}
	return p, err
}

func (p *process) stop() {
	_ = p.cmd.Process.Kill() // fails only if it has exited
	_ = p.cmd.Wait()         // reports the kill
	os.RemoveAll(p.dir)
}

func (p *process) status() (st arbitrator.Status, err error) {
	resp, err := (&http.Client{Timeout: patience}).Get(fmt.Sprintf("http://127.0.0.1:%d/status", *port+1))
	if err != nil {
		return st, err
	}
	defer resp.Body.Close()
	err = json.NewDecoder(resp.Body).Decode(&st)
	return st, err
}

// memoryMB returns a field of /proc/PID/status, or infinity if the process has exited.
func (p *process) memoryMB(field string) float64 {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
	_, rest, _ := strings.Cut(string(text), field+":")
	var kB float64
	if _, err := fmt.Sscan(rest, &kB); err != nil {
		return math.Inf(1)
	}
	return kB / 1024
}

// cpuTime returns the CPU time of all threads. Unlike /proc/PID/stat, schedstat is not sampled.
func (p *process) cpuTime() (total time.Duration) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", p.cmd.Process.Pid)) // the pattern is valid
	for _, file := range files {
		text, _ := os.ReadFile(file) // the thread may have exited
		var ran time.Duration
		if _, err := fmt.Sscan(string(text), &ran); err == nil {
			total += ran
		}
	}
	return total
}

// cpuPercent waits for d and returns the share of a core that the process used meanwhile.
func (p *process) cpuPercent(d time.Duration) float64 {
	began, before := time.Now(), p.cpuTime()
	time.Sleep(d)
	return 100 * float64(p.cpuTime()-before) / float64(time.Since(began))
}
