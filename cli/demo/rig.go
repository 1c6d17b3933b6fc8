package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
)

// This file starts, kills and stops the child processes of the demo. Only the goroutine of the
// scenario does so. The live view only reads the names and addresses of the processes.

// rig runs an arbitrator and data hosts as processes on loopback addresses, with their files in a
// temporary directory.
type rig struct {
	dir        string
	arbitrator *process
	hosts      []*process
}

// process is a child process that can be killed and restarted with the same arguments.
type process struct {
	name   string
	path   string
	args   []string
	log    string // path of the log file
	keep   bool   // the process outlives the demo
	listen string // peer address
	http   string // HTTP address
	data   string // data directory of a data host

	cmd  *exec.Cmd     // nil if not running
	done chan struct{} // closed when the process exits
}

// newRig chooses ports and writes the configuration files, but starts no process. config holds
// extra configuration lines for every host. The processes end with the demo unless keep is true.
// sites is empty, or names the site of each host.
func newRig(dir string, hosts int, config string, keep bool, sites ...string) (*rig, error) {
	tnode, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find tnode: %w", err)
	}
	tarbitrator := filepath.Join(filepath.Dir(tnode), "tarbitrator")
	if _, err := os.Stat(tarbitrator); err != nil {
		return nil, fmt.Errorf("the demo needs tarbitrator in the same directory as tnode: %w", err)
	}

	const arbitratorPorts, hostPorts = 2, 3
	ports, err := freePorts(arbitratorPorts + hostPorts*hosts)
	if err != nil {
		return nil, err
	}
	at := func(i int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(ports[i])) }

	r := &rig{dir: dir, hosts: make([]*process, hosts)}
	r.arbitrator = &process{
		name: "arbitrator", keep: keep, path: tarbitrator, listen: at(0), http: at(1), log: filepath.Join(dir, "arbitrator.log"),
		args: []string{
			"-p", strconv.Itoa(ports[0]), "--bind", "127.0.0.1", "--http", at(1),
			"--data-dir", filepath.Join(dir, "arbitrator"),
		},
	}
	if hosts > 1 {
		config += "arbitrator " + r.arbitrator.listen + "\n"
	}

	for i := range r.hosts {
		// The scenarios admit the hosts in this order, so the console and tnode status use the same numbers.
		name := fmt.Sprint("dnode", i+1)
		file := filepath.Join(dir, name+".cfg")
		first := arbitratorPorts + hostPorts*i
		serverIndex, httpIndex, gossipIndex := first, first+1, first+2
		h := &process{
			name: fmt.Sprint("dnode ", i+1), keep: keep, path: tnode, args: []string{"start", "-c", file},
			listen: at(serverIndex), http: at(httpIndex), log: filepath.Join(dir, name+".log"), data: filepath.Join(dir, name),
		}
		r.hosts[i] = h

		text := fmt.Sprintf("firstEp %s\nfqdn 127.0.0.1\nbind 127.0.0.1\ndefaultPassword 1\n"+
			"serverPort %d\nhttpPort %d\ngossipPort %d\ndataDir %s\nlogDir %s\n",
			r.hosts[0].listen, ports[serverIndex], ports[httpIndex], ports[gossipIndex],
			h.data, filepath.Join(dir, name+"-log"))
		if len(sites) > 0 {
			text += "labels dc=" + sites[i] + "\n"
		}
		if err := os.WriteFile(file, []byte(text+config), 0o600); err != nil {
			return nil, fmt.Errorf("write configuration of %s: %w", h.name, err)
		}
	}
	return r, nil
}

// freePorts returns n TCP ports that are currently unused.
func freePorts(n int) ([]int, error) {
	var ports []int
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, fmt.Errorf("find a free port: %w", err)
		}
		defer l.Close() // hold all ports until return, so that they are distinct
		ports = append(ports, l.Addr().(*net.TCPAddr).Port)
	}
	return ports, nil
}

// start launches the process from an OS thread that lives until the process exits. On Linux,
// the child is killed when that thread ends, unless p.keep is set (see procAttr).
func (p *process) start() error {
	out, err := os.OpenFile(p.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("start %s: %w", p.name, err)
	}
	defer out.Close()
	cmd := exec.Command(p.path, p.args...)
	cmd.Env = append(os.Environ(), mounts.AllowVolatileEnv+"=1") // the data of a demo is disposable
	cmd.Stdout, cmd.Stderr = out, out
	cmd.SysProcAttr = procAttr(p.keep)
	started, done := make(chan error, 1), make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			_ = cmd.Wait() // an error is expected from a killed process
		}
	}()
	if err := <-started; err != nil {
		return fmt.Errorf("start %s: %w", p.name, err)
	}
	p.cmd, p.done = cmd, done
	return nil
}

// kill sends SIGKILL and waits for the process to exit. It returns the time of the signal.
func (p *process) kill() (time.Time, error) {
	if p.cmd == nil {
		return time.Time{}, fmt.Errorf("%s is not running", p.name)
	}
	at := time.Now()
	if err := p.cmd.Process.Kill(); err != nil {
		return at, fmt.Errorf("kill %s: %w", p.name, err)
	}
	<-p.done
	p.cmd = nil
	return at, nil
}

// get returns the first MiB of the response to a GET request. Any status but 200 is an error.
func (p *process) get(ctx context.Context, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.http+path, nil)
	if err != nil {
		return nil, fmt.Errorf("request to %s: %w", p.name, err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, fmt.Errorf("request to %s: %w", p.name, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("request to %s: HTTP status %d", p.name, resp.StatusCode)
	}
	return io.ReadAll(io.LimitReader(resp.Body, 1<<20))
}

func (p *process) pid() int { return p.cmd.Process.Pid }

// stopTimeout is how long a process may take to exit after SIGTERM.
const stopTimeout = 5 * time.Second

// stop terminates all processes, hosts first. It kills any that do not exit within stopTimeout.
func (r *rig) stop() {
	for _, p := range append(slices.Clone(r.hosts), r.arbitrator) {
		if p.cmd == nil {
			continue
		}
		_ = p.cmd.Process.Signal(syscall.SIGTERM) // the process may have exited already
		late := time.AfterFunc(stopTimeout, func() { _ = p.cmd.Process.Kill() })
		<-p.done
		late.Stop()
		p.cmd = nil
	}
}

// pollInterval is the polling interval of await.
const pollInterval = 20 * time.Millisecond

// await polls cond until it returns true or timeout has elapsed. The timeout error includes the
// description what and the condition's last error.
func await(ctx context.Context, what string, timeout time.Duration, cond func(context.Context) (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var last error
	for range loop.NowAndEvery(ctx, pollInterval) {
		ok, err := cond(ctx)
		if ok {
			return nil
		}
		if err != nil {
			last = err
		}
	}
	return errors.Join(fmt.Errorf("%s: timed out after %v", what, timeout), last)
}
