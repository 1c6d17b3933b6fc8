// Package shell implements tnode sql, which runs SQL statements interactively or from a script.
//
// It connects through package client. Its only session state is the current database and the
// credentials.
package shell

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/edit"
	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// A Shell runs statements from a prompt or a script.
type Shell struct {
	Format      Format           // default FormatTable
	CSV         csvformat.Format // the dialect of FormatCSV; by default with commas
	HistoryFile string           // if empty, the history is not saved

	config client.Config
	client *client.Client
	in     *os.File
	out    io.Writer
	log    io.Writer // receives warnings, which must stay out of a CSV file
}

// New returns a Shell. It does not connect until a statement runs.
func New(config client.Config, in *os.File, out io.Writer) (*Shell, error) {
	c, err := client.New(config)
	if err != nil {
		return nil, err
	}
	commas := csvformat.Format{Delimiter: ','}
	return &Shell{Format: FormatTable, CSV: commas, config: config, client: c, in: in, out: out, log: os.Stderr}, nil
}

// Interact runs statements from a prompt until the input ends. If the input is not a terminal,
// Interact runs it as a script.
func (s *Shell) Interact(ctx context.Context) error {
	if info, err := s.in.Stat(); err == nil && info.Mode()&os.ModeCharDevice == 0 {
		return s.ExecuteFile(ctx, "standard input", s.in)
	}

	rows, err := s.client.Query(ctx, "SELECT SERVER_VERSION()")
	if err != nil {
		return s.explain(ctx, err, noMaster)
	}
	fmt.Fprintf(printable.NewWriter(s.out),
		"Connected to %s, version %s.\nStatements end with a semicolon. Enter help for help, or exit to quit.\n",
		strings.Join(s.config.EndPoints, ", "), rows.Text(0, 0))

	// Ctrl-C during a statement cancels the caller's context, but must not end the prompt.
	ctx, stop := signal.NotifyContext(context.WithoutCancel(ctx), syscall.SIGTERM)
	defer stop()
	prompt := s.newPrompt(ctx)
	for {
		text, err := prompt.Read(ctx, s.config.Database+"> ", "   -> ")
		switch {
		case errors.Is(err, edit.ErrInterrupted):
			continue
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}

		switch command(text) {
		case cmdExit:
			return nil
		case cmdHelp:
			fmt.Fprint(s.out, help(""))
		default:
			if s.confirm(ctx, prompt, text) {
				s.runInteractive(ctx, text)
			}
		}
	}
}

// secret matches input that may contain a password, even if the statement is misspelled.
var secret = regexp.MustCompile(`(?is)\bpass(w\w*)?\b|\bidentified\b|\b(user|sink)\b.*['"]`)

func (s *Shell) newPrompt(ctx context.Context) *edit.Editor {
	prompt := edit.New(s.in, s.out)
	prompt.Complete, prompt.Hint, prompt.Secret = complete, hint, secret.MatchString
	prompt.Suggest = func(before, after string) (string, []string, bool) { return s.suggest(ctx, before, after) }
	if s.HistoryFile != "" {
		if err := prompt.OpenHistory(s.HistoryFile); err != nil {
			fmt.Fprintln(s.out, "The history is not saved:", err)
		}
	}
	return prompt
}

// confirm asks about each destructive statement of a line, and reports whether the line may run.
func (s *Shell) confirm(ctx context.Context, prompt *edit.Editor, line string) bool {
	for _, statement := range Split(line) {
		if question := question(statement); question != "" && !prompt.Confirm(ctx, question) {
			fmt.Fprintln(s.out, "Cancelled: nothing was run.")
			return false
		}
	}
	return true
}

// question returns the confirmation question for a statement, or "" if it needs none.
func question(statement string) string {
	parsed, _ := sql.Parse(strings.TrimSuffix(statement, verticalEnd)) // the host reports syntax errors
	switch q := parsed.(type) {
	case *sql.DropDatabase:
		return fmt.Sprintf("Drop database %s and all its tables?", q.Name)
	case *sql.Delete:
		if q.Where == nil {
			return fmt.Sprintf("Delete all rows of %s?", q.Table)
		}
	case *sql.AlterTable:
		if q.Action == sql.AlterDrop {
			return fmt.Sprintf("Drop %s and all its values from %s? This cannot be undone.", q.Column.Name, q.Table)
		}
	}
	return ""
}

// runInteractive runs the statements in line and prints the first error. Ctrl-C cancels only this call.
func (s *Shell) runInteractive(ctx context.Context, line string) {
	// The first Ctrl-C cancels ctx permanently. That ends a script, but must not end the prompt.
	ctx, stop := signal.NotifyContext(context.WithoutCancel(ctx), os.Interrupt)
	defer stop()
	switch err := s.Execute(ctx, line); {
	case err == nil:
	case ctx.Err() == nil:
		fmt.Fprintln(printable.NewWriter(s.out), "error:", err)
	case errors.Is(err, client.ErrUnknownOutcome):
		fmt.Fprintln(s.out, "interrupted: the statement may still have run")
	default:
		fmt.Fprintln(s.out, "interrupted")
	}
}

// Built-in commands of the prompt.
const (
	cmdExit = "exit"
	cmdHelp = "help"
)

// commands maps input words, including those of other SQL shells, to built-in commands.
var commands = map[string]string{
	"exit": cmdExit, "quit": cmdExit, `\q`: cmdExit,
	"help": cmdHelp, "?": cmdHelp, `\?`: cmdHelp, `\h`: cmdHelp,
}

// command returns the built-in command on the last line of text, or "". Using the last line lets
// the user exit after a missing semicolon or an unclosed quote.
func command(text string) string {
	text = strings.TrimSpace(text)
	last := text[strings.LastIndex(text, "\n")+1:]
	return commands[strings.ToLower(strings.TrimSpace(strings.TrimRight(last, "; ")))]
}

// complete reports whether text is ready to run. Text that starts with a backslash is complete,
// because it is a command of another shell and cannot be SQL.
func complete(text string) bool {
	text = strings.TrimSpace(text)
	_, isHelp := helpArgument(text)
	terminated := strings.HasSuffix(text, ";") || strings.HasSuffix(text, verticalEnd)
	return text == "" || isHelp || terminated || strings.HasPrefix(text, `\`) || command(text) != ""
}

// hint returns the hint shown below an unfinished multi-line statement, or "".
func hint(text string) string {
	if !strings.Contains(text, "\n") || complete(text) {
		return ""
	}
	return "a semicolon ends the statement, Ctrl-C discards it"
}

// run executes one statement or help command and prints its result. After USE, or a change of the
// user's own password, it updates s.config for the following statements.
func (s *Shell) run(ctx context.Context, statement string) error {
	format := s.Format
	if rest, ok := strings.CutSuffix(statement, verticalEnd); ok {
		statement, format = rest, FormatVertical
	}
	if about, ok := helpArgument(statement); ok {
		fmt.Fprint(s.out, help(about))
		return nil
	}

	parsed, parseErr := sql.Parse(statement) // the host reports errors; a newer host may support more syntax
	readsOnly := parseErr == nil && sql.PropertiesOf(parsed).Effect == sql.ReadsOnly

	start := time.Now()
	var rows *client.Stream
	var changes client.Changes
	err := s.await(ctx, readsOnly, func() (err error) {
		rows, err = s.client.Stream(client.WithChanges(ctx, &changes), statement)
		return err
	})
	_, isRevert := parsed.(*sql.Revert) // its result is that count
	if changes.Values > 0 && !isRevert {
		defer s.status("%s changed\n", screen.Count(changes.Values, "stored value")) // also after a partial write
	}
	if refused, ok := errors.AsType[*client.Error](err); ok && refused.Code == int(errcode.DatabaseNotChosen) {
		return fmt.Errorf("%w: select one with USE; SHOW DATABASES lists them", err)
	}
	if err != nil {
		return err
	}
	defer rows.Close()
	defer screen.WarnIfStale(s.log, rows.CompleteUntil()) // below the rows, and not into a CSV file

	switch q := parsed.(type) {
	case *sql.Use:
		s.config.Database = q.Database
		s.reconnect()
		s.status("Database changed.\n")
		return nil
	case *sql.AlterUser:
		if q.Name == s.config.User && q.Password != "" {
			s.config.Password = q.Password
			s.reconnect()
		}
	}
	return s.print(rows, format, start)
}

// status prints a message, unless the output is meant for a program.
func (s *Shell) status(format string, args ...any) {
	if !s.Format.dataOnly() {
		fmt.Fprintf(s.out, format, args...)
	}
}

// print writes the result of a statement that began at start.
func (s *Shell) print(rows *client.Stream, format Format, start time.Time) error {
	if c := rows.Columns(); len(c) == 1 && c[0].Name == "affected_rows" && rows.Next() {
		s.status("Query OK, %s affected (%.3f s)\n", screen.Count(client.Text(rows.Row()[0]), "row"), time.Since(start).Seconds())
		return rows.Err()
	}
	count, err := s.write(format, rows)
	if err := errors.Join(err, rows.Err()); err != nil {
		return fmt.Errorf("the result is incomplete: %w", err)
	}
	s.status("%s (%.3f s)\n", screen.Count(count, "row"), time.Since(start).Seconds())
	return nil
}

// reconnect replaces the client so that later statements use the current s.config. The server
// keeps no session state.
func (s *Shell) reconnect() {
	if c, err := client.New(s.config); err == nil {
		s.client.Close()
		s.client = c
	}
}
