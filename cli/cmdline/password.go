package cmdline

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/tarbitrator/tarbitrator/internal/textfile"
)

// ReadPasswordFile returns the first line of a file.
func ReadPasswordFile(path string) (string, error) {
	text, err := textfile.ReadFile(path)
	if err != nil {
		return "", fmt.Errorf("read password: %w", err)
	}
	line, _, _ := strings.Cut(text, "\n")
	return line, nil
}

// AskPassword reads a line from the terminal without echo. If ctx ends, as it does on Ctrl-C, it
// restores the terminal and returns an error.
func AskPassword(ctx context.Context, prompt string) (string, error) {
	terminal := int(os.Stdin.Fd())
	before, err := term.GetState(terminal)
	if err != nil {
		return "", fmt.Errorf("prompt for password: %w", err)
	}

	fmt.Fprint(os.Stderr, prompt)
	defer fmt.Fprintln(os.Stderr)

	// ReadPassword cannot be cancelled, so it runs in its own goroutine.
	type answer struct {
		line []byte
		err  error
	}
	answers := make(chan answer, 1)
	go func() { // without input, this goroutine runs until the process exits
		line, err := term.ReadPassword(terminal)
		answers <- answer{line, err}
	}()

	select {
	case a := <-answers:
		if a.err != nil {
			return "", fmt.Errorf("read password: %w", a.err)
		}
		return string(a.line), nil
	case <-ctx.Done():
		_ = term.Restore(terminal, before) // the process is about to exit
		return "", errors.New("interrupted")
	}
}
