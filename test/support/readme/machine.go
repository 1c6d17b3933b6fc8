package readme

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// A Machine has its own name, address, /etc, /var/lib and /var/log. It shares all other files with the real machine.
type Machine struct {
	Name    string
	Address string
	Home    string            // the working directory of commands
	Service *programs.Process // tnode or tarbitrator, which the test starts in place of systemd

	t   *testing.T
	pid int // of the process that keeps the namespaces alive
}

// privateFiles runs in new mount and UTS namespaces. Its arguments are the host name, the hosts file and an empty directory.
// It hides the real systemd, which tnode init would otherwise control.
const privateFiles = `hostname "$1"
mount -t tmpfs etc "$3"
mkdir "$3/upper" "$3/work"
mount -t overlay etc -o "lowerdir=/etc,upperdir=$3/upper,workdir=$3/work" /etc
touch /etc/hosts
mount --bind "$2" /etc/hosts
mkdir -p /etc/tnode
for dir in /etc/tnode /var/lib /var/log /run; do mount -t tmpfs -o mode=755 files $dir; done
echo booted
exec sleep infinity`

// boot starts a machine in a network namespace of the rig, and adds its name to the hosts file of all machines.
func (n *Network) boot(name, address, namespace string) *Machine {
	t := n.t
	t.Helper()
	n.addresses.Store(name, address)
	_, err := fmt.Fprintln(n.hosts, address, name)
	must(t, err)

	keeper := nsenter(t, "--net=/run/netns/"+namespace, "unshare", "--mount", "--uts",
		"sh", "-ec", privateFiles, "sh", name, n.hosts.Name(), t.TempDir())
	keeper.Start().AwaitLog("booted")
	return &Machine{Name: name, Address: address, Home: t.TempDir(), t: t, pid: keeper.Cmd.Process.Pid}
}

// nsenter prepares a process. nsenter execs its program, so signals reach that.
func nsenter(t *testing.T, args ...string) *programs.Process {
	t.Helper()
	path, err := exec.LookPath("nsenter")
	must(t, err)
	p := programs.NewExternal(t, path)
	p.Args = args
	return p
}

// Process prepares a program that runs on the machine until t ends.
func (m *Machine) Process(t *testing.T, program ...string) *programs.Process {
	t.Helper()
	return nsenter(t, m.enter(program...)...)
}

// enter returns the arguments with which nsenter runs a program on the machine.
func (m *Machine) enter(program ...string) []string {
	path := "PATH=" + programs.Path("") + ":" + os.Getenv("PATH")
	return append([]string{fmt.Sprint("--target=", m.pid), "--net", "--mount", "--uts", "env", "--chdir=" + m.Home, path}, program...)
}

// commandTimeout stops a hung command before the test binary times out and loses the test's logs.
const commandTimeout = 5 * time.Minute

// Try runs a shell script as root, and returns its output.
func (m *Machine) Try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(m.t.Context(), commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", m.enter("bash", "-ec", script)...)
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// Run is like Try, but fails the test unless the script succeeds and prints all of words.
func (m *Machine) Run(t *testing.T, script string, words ...string) string {
	t.Helper()
	out, err := m.Try(script)
	t.Logf("%s# %s\n%s", m.Name, script, out)
	must(t, err)
	for _, word := range words {
		if !strings.Contains(out, word) {
			t.Fatalf("the output lacks %q", word)
		}
	}
	return out
}

// WithPassword returns a script that runs command on a terminal, and answers its prompt with Password.
func WithPassword(command string) string { return Typing(Password, command) }

// Typing is like WithPassword, with any answer.
func Typing(answer, command string) string {
	return fmt.Sprintf("script -qec '%s' /dev/null <<<'%s'", strings.ReplaceAll(command, "'", `'\''`), answer)
}

// Path returns the path at which the test finds a file of the machine.
func (m *Machine) Path(file string) string { return fmt.Sprintf("/proc/%d/root%s", m.pid, file) }

// Save writes a private file to the machine's Home.
func (m *Machine) Save(name, text string) {
	m.t.Helper()
	must(m.t, os.WriteFile(filepath.Join(m.Home, name), []byte(text), 0o600))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
