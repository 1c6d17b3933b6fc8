// Package client speaks to a cluster over HTTP, or to two that are joined by pipes. It
// knows several hosts, tries the next one when one does not answer, and repeats only
// what is safe to repeat.
//
// It needs nothing but the standard library. Only a ping may outlast the call that has caused it.
package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"
)

// Config says where the cluster is and how long to wait for it. Fixed after
// New.
type Config struct {
	EndPoints   []string      // HTTP addresses, host:port; the first is tried first
	User        string        // default root; none: no credentials are sent, as over a socket that needs none
	Password    string        // default taosdata
	Database    string        // for tables named without one; default none
	TryTimeout  time.Duration // for one host to answer what is Repeatable, at first; default 2 s
	Timeout     time.Duration // for a statement, all tries together; of a Stream, until its first row, and from one piece to the next; default 30 s
	Unreachable time.Duration // to go on while no host can be connected to; default 30 s
	Connections int           // kept open to each host; default 64
	TLS         *tls.Config   // how to encrypt, as the function TLS makes it; default nil: not at all
	Reconnect   Reconnect     // a second cluster; default none
	// Dial connects to a host in another way than over TCP, as through a socket on
	// this machine. Default none.
	Dial func(ctx context.Context, endPoint string) (net.Conn, error)
}

// DefaultConfig holds the defaults that Config's comments give.
func DefaultConfig() Config {
	return Config{
		EndPoints: []string{"127.0.0.1:6041"}, User: "root", Password: "taosdata",
		TryTimeout: 2 * time.Second, Timeout: 30 * time.Second, Unreachable: 30 * time.Second, Connections: 64,
		Reconnect: Reconnect{Interval: 2 * time.Second, Retries: 3},
	}
}

// Check reports everything that is wrong with c.
func (c Config) Check() error {
	wrong := []error{c.Reconnect.check()}
	if len(c.EndPoints) == 0 {
		wrong = append(wrong, errors.New("no end point given"))
	}
	for _, e := range slices.Concat(c.EndPoints, c.Reconnect.Secondary) {
		if _, _, err := net.SplitHostPort(e); err != nil {
			wrong = append(wrong, fmt.Errorf("end point %q: %w", e, err))
		}
	}
	if c.TryTimeout <= 0 || c.Timeout <= 0 {
		wrong = append(wrong, errors.New("timeouts must be positive"))
	}
	return errors.Join(wrong...)
}

// Client runs statements. It may be used by any number of goroutines.
type Client struct {
	config Config
	http   *http.Client
	// first leads to EndPoints, either to the second cluster as well. Without one they are the same.
	first, either *route
}

// New makes a client. It dials nobody yet.
func New(config Config) (*Client, error) {
	if err := config.Check(); err != nil {
		return nil, err
	}
	dial := (&net.Dialer{Timeout: config.TryTimeout}).DialContext
	if config.Dial != nil {
		dial = func(ctx context.Context, _, endPoint string) (net.Conn, error) { return config.Dial(ctx, endPoint) }
	}
	first := newRoute(config.EndPoints)
	either := first
	if second := config.Reconnect.Secondary; len(second) > 0 {
		either = newRoute(config.EndPoints, second)
	}
	return &Client{config: config, first: first, either: either, http: &http.Client{Transport: &http.Transport{
		DialContext:           dial,
		TLSClientConfig:       config.TLS,
		MaxIdleConnsPerHost:   config.Connections,
		IdleConnTimeout:       5 * time.Minute,
		DisableCompression:    true,
		ResponseHeaderTimeout: config.Timeout,
	}}}, nil
}

// EndPoint returns the one of Config.EndPoints that the client currently uses. After a
// statement has succeeded, it is the host that answered, unless a secondary cluster did.
func (c *Client) EndPoint() string {
	endPoint, _ := c.first.next()
	return endPoint
}

// Close closes the connections that are idle.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Exec runs a statement that changes something and returns the number of rows
// that it wrote.
func (c *Client) Exec(ctx context.Context, statement string) (int64, error) {
	rows, err := c.Query(ctx, statement)
	if err != nil {
		return 0, err
	}
	return rows.affected()
}

// Query runs any statement and returns its whole answer.
//
// It goes to the next host when one does not answer in time, refuses the
// connection or says that it has no master. What is Repeatable is also repeated
// when it may have run already; anything else ends with ErrUnknownOutcome then. What
// was running when a host went away is repeated once and not again.
func (c *Client) Query(ctx context.Context, statement string) (*Rows, error) {
	limited, cancel := context.WithTimeout(ctx, c.config.statementTime())
	defer cancel()
	var rows *Rows
	err := c.run(limited, ctx, statement, func(x *exchange) (err error) {
		defer x.close()
		rows, err = x.all()
		return err
	})
	return rows, err
}

// run tries hosts until take has what it wants of an answer. take closes the exchange,
// unless it returns nil. ctx is caller, limited to the time of a statement.
func (c *Client) run(ctx, caller context.Context, statement string, take func(*exchange) error) error {
	r := c.first
	if forEitherCluster(statement) {
		r = c.either
	}
	t := tries{config: c.config, hosts: r.hosts, statement: statement, began: time.Now(), silent: map[string]bool{}}
	for {
		host, at := r.next()
		x, err := c.exchange(ctx, host, statement, t.time())
		if err == nil {
			err = x.why(take(x))
		}
		if err == nil {
			r.answered(at)
			return nil
		}
		if final(err) {
			r.answered(at)
		} else if !errors.Is(context.Cause(ctx), context.Canceled) {
			t.patient = c.failed(caller, r, at, err) // also if this statement ends here: the next one is to fare better
		}
		if err, over := t.note(ctx, host, err); over {
			return err
		}
		if wait(ctx, t.pause()); ctx.Err() != nil {
			return t.giveUp()
		}
	}
}

const (
	firstPause   = 5 * time.Millisecond
	longestPause = 200 * time.Millisecond
)

func wait(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// get requests a path from one host and returns the body and status of the response.
func (c *Client) get(ctx context.Context, host, path string, timeout time.Duration) (body []byte, status int, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, err := c.ask(ctx, http.MethodGet, host, path, nil, 0)
	if err != nil {
		return nil, 0, err
	}
	body, err = r.readAll()
	return body, r.status, err
}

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
