package rig

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// Environment variables. insideKey marks a process whose network namespace can reach the hosts of
// its rigs. binKey holds the directory in which Tests has built the programs.
const (
	insideKey = "RIG_PREFIX"
	binKey    = "RIG_BIN"
)

// Inside reports whether this process was started by Enter and can therefore create rigs. It also
// returns the prefix of their names.
func Inside() (prefix string, ok bool) {
	prefix = os.Getenv(insideKey)
	return prefix, prefix != ""
}

// Main implements the main function of a program that needs rigs. It re-executes the program in a
// new network namespace, and calls run there. It exits with code 1 if run fails.
func Main(run func(ctx context.Context) error) {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if _, ok := Inside(); !ok {
		code, err := Enter(ctx)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		os.Exit(code)
	}
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// Tests implements a TestMain for tests that need rigs. It builds the programs from this tree (see
// Bin) and runs the tests in a new network namespace. Without -rig or without root, it prints a
// message and runs no tests.
func Tests(m interface{ Run() int }) int {
	wanted := flag.Bool("rig", false, "run the tests of whole clusters in network namespaces, as root")
	flag.Parse()
	switch _, inside := Inside(); {
	case inside:
		return m.Run()
	case !*wanted:
		fmt.Println("skipped: these tests run whole clusters in network namespaces; they need root and -rig")
		return 0
	case os.Geteuid() != 0 && prereq.Required():
		fmt.Println("FAIL: network namespaces and private disks need root")
		return 1
	case os.Geteuid() != 0:
		fmt.Println("skipped: network namespaces and private disks need root")
		return 0
	}
	code, err := buildAndEnter()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	return code
}

func buildAndEnter() (int, error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	dir, remove, err := programs.Build(ctx)
	if err != nil {
		return 1, err
	}
	defer remove()
	if err := os.Setenv(binKey, dir); err != nil {
		return 1, err
	}
	return Enter(ctx)
}

// Bin returns the directory of the programs that Tests has built.
func Bin() string { return os.Getenv(binKey) }

// Enter re-executes this program with the same arguments in new network and mount namespaces, and
// returns its exit code.
func Enter(ctx context.Context) (int, error) {
	if err := checkTools(); err != nil {
		return 1, err
	}
	prefix := fmt.Sprintf("rig%d", os.Getpid())
	client := namespace(prefix, clientName)
	defer removeNamespaces(prefix)
	if err := runAll("ip netns add "+client, "ip -n "+client+" link set lo up"); err != nil {
		return 1, fmt.Errorf("make a network: %w", err)
	}
	program, err := filepath.Abs(os.Args[0])
	if err != nil {
		return 1, err
	}
	cmd := exec.CommandContext(ctx, "ip", append([]string{"netns", "exec", client, program}, os.Args[1:]...)...)
	cmd.Env = append(os.Environ(), insideKey+"="+prefix, mounts.AllowVolatileEnv+"=1")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 10 * time.Second
	err = cmd.Run()
	var exit *exec.ExitError
	switch {
	case err == nil:
		return 0, nil
	case errors.As(err, &exit):
		return max(exit.ExitCode(), 1), nil
	}
	return 1, err
}

// checkTools checks that ip, nft and mkfs.ext4 are installed, so that a test does not fail halfway.
func checkTools() error {
	var missing []string
	for _, t := range []struct{ program, debian string }{
		{"ip", "iproute2"}, {"nft", "nftables"}, {"mkfs.ext4", "e2fsprogs"},
	} {
		if _, err := exec.LookPath(t.program); err != nil {
			missing = append(missing, t.debian)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("networks and disks for the test need more programs: apt-get install %s", strings.Join(missing, " "))
}

// run runs one command, whose arguments are separated by spaces.
func run(line string) error {
	words := strings.Fields(line)
	out, err := exec.Command(words[0], words[1:]...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", line, err, strings.TrimSpace(string(out)))
	}
	return nil
}

// runAll runs commands until one fails.
func runAll(lines ...string) error {
	for _, l := range lines {
		if err := run(l); err != nil {
			return err
		}
	}
	return nil
}
