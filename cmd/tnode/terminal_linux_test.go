package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/test/support/tty"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// A password is not echoed. Ctrl-C at the prompt ends the program and restores echo.
func TestAskPassword(t *testing.T) {
	for _, c := range []struct {
		name, typed, want string
		code              int
	}{
		{"typed", "geheim\n", "refused", exitUnreachable},
		{"interrupted", "gehei\x03", "interrupted", exitFailed},
	} {
		t.Run(c.name, func(t *testing.T) {
			user, program := tty.Open(t)
			tool := exec.Command(os.Args[0], "sql", "-p", "-P", "1", "-s", "SELECT 1")
			tool.Env = append(os.Environ(), "RUN_AS_TNODE=1")
			tool.Stdin, tool.Stdout = program, program
			tool.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
			stderr, err := tool.StderrPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := tool.Start(); err != nil {
				t.Fatal(err)
			}
			question := make([]byte, len("Password: "))
			if _, err := io.ReadFull(stderr, question); err != nil {
				t.Fatal(err)
			}
			echoes := func() bool {
				state, err := unix.IoctlGetTermios(int(program.Fd()), unix.TCGETS)
				if err != nil {
					t.Fatal(err)
				}
				return state.Lflag&unix.ECHO != 0
			}
			// The prompt is printed shortly before echo is disabled.
			for end := time.Now().Add(wait.Limit); echoes(); time.Sleep(time.Millisecond) {
				if time.Now().After(end) {
					t.Fatal("echo was not disabled")
				}
			}
			if _, err := user.WriteString(c.typed); err != nil {
				t.Fatal(err)
			}
			rest, err := io.ReadAll(stderr)
			if err != nil {
				t.Fatal(err)
			}
			_ = tool.Wait() // the exit code is checked below
			if code := tool.ProcessState.ExitCode(); code != c.code || !strings.Contains(string(rest), c.want) {
				t.Errorf("exit code %d and %q, want %d and %q in it", code, rest, c.code, c.want)
			}
			if !echoes() {
				t.Error("echo was not restored")
			}
		})
	}
}

// The prompt works on a terminal that does not respond to queries, like some serial consoles.
// Neither type-ahead nor pasted text is lost.
func TestPrompt(t *testing.T) {
	asked := make(chan string, 3)
	host := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		statement, _ := io.ReadAll(r.Body) // a short read fails the comparison below
		asked <- string(statement)
		if string(statement) == "SELECT slow" {
			<-r.Context().Done()
			asked <- "cancelled"
		}
		io.WriteString(w, `{"code":0,"column_meta":[["v","VARCHAR",8]],"data":[["1"]],"rows":1}`)
	}))
	defer host.Close()
	user, program := tty.Open(t)
	typed := func(text string) {
		if _, err := user.WriteString(text); err != nil {
			t.Fatal(err)
		}
	}
	statement := func(want string) {
		select {
		case got := <-asked:
			if got != want {
				t.Errorf("asked %q, want %q", got, want)
			}
		case <-time.After(wait.Limit):
			t.Errorf("%q was not received", want)
		}
	}
	_, port, _ := strings.Cut(strings.TrimPrefix(host.URL, "http://"), ":")
	tool := exec.Command(os.Args[0], "sql", "-P", port)
	tool.Env = append(os.Environ(), "RUN_AS_TNODE=1", "TERM=xterm", "HOME="+t.TempDir())
	tool.Stdin, tool.Stdout, tool.Stderr = program, program, program
	tool.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	typed("SELECT 7;\r")
	if err := tool.Start(); err != nil {
		t.Fatal(err)
	}
	go io.Copy(io.Discard, user) // returns when the terminal is closed
	statement("SELECT SERVER_VERSION()")
	statement("SELECT 7")
	// SIGINT cancels a statement, and does not end the shell.
	typed("SELECT slow;\r")
	statement("SELECT slow")
	tool.Process.Signal(os.Interrupt)
	statement("cancelled")
	long := "INSERT INTO t VALUES\r" + strings.Repeat("(1700000000000, 'aaaaaaaaaaaaaaaaaaaaaaaaaaaaaa')\r", 50)
	typed(long + ";\r")
	statement(strings.TrimSpace(strings.ReplaceAll(long, "\r", "\n")))
	// Characters arrive intact even if they are typed one byte at a time. Invalid UTF-8 is rejected
	// rather than altered.
	for _, text := range []string{
		"INSERT INTO t VALUES (1, 'Müller, Ägäis, ÿ, \u0080')", "SELECT 'decomposed: Mu\u0308ller'", "SELECT '漢字 👩‍👩‍👧 עברית'",
	} {
		for i := range len(text) {
			typed(text[i : i+1])
		}
		typed(";\r")
		statement(text)
	}
	typed("SELECT 'M\xfcller';\r\x1b[A\x1b[A\r") // then recall the previous statement from history
	statement("SELECT '漢字 👩‍👩‍👧 עברית'")
	// Destructive statements run only after a yes.
	typed("DROP DATABASE d;\r\rSELECT 1; DELETE FROM t;\rno\rDELETE FROM t WHERE ts < 5;\r")
	statement("DELETE FROM t WHERE ts < 5")
	typed("DELETE FROM u;\ry\rDROP DATABASE e;\rYES\r")
	statement("DELETE FROM u")
	statement("DROP DATABASE e")
	typed("exit\r")
	late := time.AfterFunc(wait.Limit, func() { tool.Process.Kill() })
	defer late.Stop()
	if err := tool.Wait(); err != nil {
		t.Errorf("the shell did not exit cleanly: %v", err)
	}
}

func TestInitKeepsArbitratorFlagWhenItPrompts(t *testing.T) {
	user, program := tty.Open(t)
	if _, err := user.WriteString("a b\n\n"); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "tnode.cfg")
	tool := exec.Command(os.Args[0], "init", "-c", file, "--set", "fqdn=a", "--arbitrator", "witness.test")
	tool.Env, tool.Stdin = append(os.Environ(), "RUN_AS_TNODE=1"), program
	if out, err := tool.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if text, err := os.ReadFile(file); err != nil || !strings.Contains(string(text), "witness.test") {
		t.Errorf("the configuration lacks the arbitrator: %v\n%s", err, text)
	}
}
