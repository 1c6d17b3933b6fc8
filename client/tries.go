package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"
	"unicode"
)

// outsideFor is how long to go on while all hosts say that they are in no
// cluster: one that is being let in needs a second.
const outsideFor = 2 * time.Second

// tries is what one statement has met.
type tries struct {
	config    Config
	hosts     int // that it may go to
	statement string
	began     time.Time
	failed    int             // tries
	unsure    bool            // one of them may have run
	reached   bool            // some host took a connection
	patient   bool            // the next host was late, but answers pings
	lost      int             // how many hosts went away while they ran it
	silent    map[string]bool // hosts that had it and did not answer in time
	outside   int             // how many said in a row that they are in no cluster
	last      error           // what tells most
}

// time is how long the next try may take; zero: no time of its own.
//
// A host that has taken a statement may wait for a master, so a try ends early
// only if another host can be asked the same. The longer nobody has answered, the
// more likely is that the statement itself takes long.
func (t *tries) time() time.Duration {
	if t.hosts == 1 || t.patient {
		return 0
	}
	if first := firstWord(t.statement); first != "INSERT" && !slices.Contains(harmless, first) {
		return 0 // nobody else could be asked
	}
	return max(t.config.TryTimeout, time.Since(t.began)/3)
}

// note takes the failure of a try at a host and says whether it is the last.
func (t *tries) note(ctx context.Context, host string, err error) (_ error, over bool) {
	if !t.patient { // else that try is made again
		t.failed++
	}
	var refused *Error
	said := errors.As(err, &refused)
	if said && refused.Code == CodeNoDnode {
		t.outside++
	} else {
		t.outside = 0
	}
	switch {
	case t.outside > 0:
		if t.outside >= t.hosts && time.Since(t.began) >= outsideFor {
			return err, true
		}
	case final(err) && t.unsure && firstWord(t.statement) == "INSERT":
		return fmt.Errorf("%w at one host, and the next refused it: %w", ErrUnknownOutcome, err), true
	case final(err):
		return err, true
	case !Repeatable(t.statement) && (mayHaveRun(err) || said && severalTables(t.statement)):
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, err), true
	case t.ended(host, err) && t.lost > mostLost:
		return fmt.Errorf("not repeated again: %d hosts went away while they ran this statement. It may be what ends them: see their logs before you run it once more: %w", t.lost, err), true
	}
	if t.last == nil || ctx.Err() == nil {
		t.last = err // what a host has said tells more than that our time is up
	}
	t.reached, t.unsure = t.reached || !dialFailed(err), t.unsure || mayHaveRun(err)
	if t.exhausted() {
		return t.giveUp(), true
	}
	return nil, false
}

// final reports whether a host has refused what any other would refuse, too.
func final(err error) bool {
	var refused *Error
	return errors.As(err, &refused) && !refused.Temporary() && refused.Code != CodeNoDnode
}

// exhausted reports whether it is no use to go on. Each host gets one try at least.
func (t *tries) exhausted() bool {
	rounds := t.failed / t.hosts
	if r := t.config.Reconnect; r.Enabled {
		return rounds > r.Retries
	}
	return rounds > 0 && !t.reached && time.Since(t.began) > t.config.Unreachable
}

// pause comes before the next try: when all hosts have failed, they are given a moment.
func (t *tries) pause() time.Duration {
	switch {
	case t.patient || t.failed%t.hosts != 0:
		return 0
	case t.config.Reconnect.Enabled:
		return t.config.Reconnect.Interval
	}
	return min(firstPause<<min(t.failed/t.hosts-1, 10), longestPause)
}

// mostLost is how many hosts may go away under one statement before it is suspected:
// once it is repeated, as a host may die of anything.
const mostLost = 1

// ended counts the hosts that went away while they ran the statement, and reports
// whether this one did: it broke the connection, or it said nothing in time and is
// gone by now.
func (t *tries) ended(host string, err error) bool {
	var late net.Error
	switch {
	case errors.As(err, new(*Error)):
		delete(t.silent, host)
		return false
	case dialFailed(err):
		if !t.silent[host] {
			return false
		}
		delete(t.silent, host)
	case errors.Is(err, context.Canceled), errors.As(err, &late) && late.Timeout():
		t.silent[host] = true
		return false
	}
	t.lost++
	return true
}

// giveUp is the error when time is up.
func (t *tries) giveUp() error {
	if errors.Is(t.last, ErrTLS) { // the host did answer
		return t.last
	}
	if errors.As(t.last, new(*Error)) {
		return fmt.Errorf("no host could run it in time: %w", t.last)
	}
	return fmt.Errorf("no host answered in time: %w", t.last)
}

// mayHaveRun reports whether a host may have begun to run the statement of a
// try that ended with err.
func mayHaveRun(err error) bool {
	if refused, ok := errors.AsType[*Error](err); ok {
		return refused.Code == CodeUnknownOutcome
	}
	return !dialFailed(err) && !errors.Is(err, errUnsent)
}

// errUnsent marks a try that ended while it waited for a connection.
var errUnsent = errors.New("not sent")

// severalTables reports whether a statement may have rows for several vgroups. If one of them
// refuses, the others have stored theirs.
func severalTables(statement string) bool { return count(statement, "values") > 1 }

// dialFailed reports whether a try never got a connection.
func dialFailed(err error) bool {
	var dial *net.OpError
	return errors.As(err, &dial) && dial.Op == "dial" || errors.Is(err, ErrTLS)
}

// Repeatable reports whether running a statement twice does no harm. Writing a
// row again replaces it by itself, unless its timestamp is the time at which the
// statement runs.
func Repeatable(statement string) bool {
	first := firstWord(statement)
	if first == "INSERT" {
		return !slices.ContainsFunc(clocks, func(word string) bool { return count(statement, word) > 0 })
	}
	return slices.Contains(harmless, first)
}

// firstWord is what kind of statement this is, in capitals.
func firstWord(statement string) string {
	rest := strings.TrimSpace(statement)
	if end := strings.IndexFunc(rest, func(r rune) bool { return !unicode.IsLetter(r) }); end >= 0 {
		rest = rest[:end]
	}
	return strings.ToUpper(rest[:min(len(rest), 16)])
}

var (
	harmless = []string{"SELECT", "SHOW", "DESCRIBE", "DESC", "USE", "EXPLAIN"}
	clocks   = []string{"now", "today"}
)

// count is how often a word stands in a text, in whatever case; one in
// quotes counts, too.
func count(text, word string) (n int) {
	for at := 0; at+len(word) <= len(text); at++ {
		end := at + len(word)
		if text[at]|0x20 == word[0] && strings.EqualFold(text[at:end], word) &&
			(at == 0 || !inName(text[at-1])) && (end == len(text) || !inName(text[end])) {
			n++
		}
	}
	return n
}

func inName(b byte) bool {
	return b == '_' || '0' <= b && b <= '9' || 'a' <= b|0x20 && b|0x20 <= 'z'
}
