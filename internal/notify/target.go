package notify

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
)

// networkTimeout limits one exchange with a mail server or a web server.
const networkTimeout = 20 * time.Second

// maxTargetsBytes limits the result of EncodeTargets in a request.
const maxTargetsBytes = 64 << 10

// A Target is a destination of alerts. Its JSON form is stored.
type Target struct {
	URL       string `json:"url"`
	CA        string `json:"ca,omitempty"`        // PEM certificates that replace the system's CAs
	Heartbeat bool   `json:"heartbeat,omitempty"` // the URL gets regular calls instead of alerts
	Only      Topic  `json:"only,omitempty"`      // empty for all alerts
	Rule      Rule   `json:"rule,omitzero" level:"8"`
	// Command is the path of a program, which replaces all other fields. It is never decoded, so that
	// no request can run a program.
	Command string `json:"-"`
}

// A Topic is a kind of alerts to which a target can be limited.
type Topic string

// The topics.
const (
	ClusterAlerts Topic = "cluster"
	ValueAlerts   Topic = "values"
)

// DecodeTargets decodes the result of EncodeTargets. Its error does not quote the text.
func DecodeTargets(text string) (targets []Target, _ error) {
	if text != "" && json.Unmarshal([]byte(text), &targets) != nil {
		return nil, errors.New("the list of alert targets is malformed, or exceeds 64 KiB with its certificates")
	}
	return targets, nil
}

// ReadTargets is like DecodeTargets for the body of a request.
func ReadTargets(body io.Reader) ([]Target, error) {
	text, err := io.ReadAll(io.LimitReader(body, maxTargetsBytes))
	if err != nil {
		return nil, fmt.Errorf("read the alert targets: %w", err)
	}
	return DecodeTargets(string(text))
}

// EncodeTargets returns targets as JSON, including their secrets. An empty list gives "".
func EncodeTargets(targets []Target) string {
	if len(targets) == 0 {
		return ""
	}
	text, _ := json.Marshal(targets) // cannot fail for strings
	return string(text)
}

// parsed returns the URL, which is empty if it is malformed.
func (t Target) parsed() *url.URL {
	u, err := url.Parse(t.URL)
	if err != nil {
		return &url.URL{}
	}
	return u
}

// GetsAlerts reports whether t receives the cluster's alerts, which a heartbeat URL does not.
func (t Target) GetsAlerts() bool { return !t.Heartbeat && t.Only != ValueAlerts && !t.Rule.Selects() }

// getsAlarm reports whether t receives the alerts about an alarm of the cluster. The reader of a target for values relies on
// the alarms on values, and so must learn that one of them fails.
func (t Target) getsAlarm(code alarm.Code, object string) bool {
	name, _, _ := strings.Cut(strings.TrimPrefix(object, "alarm "), " (") // such as "alarm tank_full (rows from the future)"
	return t.GetsAlerts() || code == alarm.ValueAlarmFailing && t.GetsAtOnce(name)
}

// GetsAtOnce reports whether t receives each start and end of the named alarm on values.
func (t Target) GetsAtOnce(name string) bool {
	return t.usesOutbox() && t.Rule.After == 0 && t.Rule.Covers(name)
}

// usesOutbox reports whether t receives any alerts on values, reminders or reports.
func (t Target) usesOutbox() bool { return !t.Heartbeat && t.Only != ClusterAlerts }

func (t Target) isMail() bool {
	scheme := t.parsed().Scheme
	return scheme == "smtp" || scheme == "smtps"
}

// Check validates the options and the URL, without contacting it.
func (t Target) Check() error {
	if err := t.Rule.check(t); err != nil {
		return err
	}

	switch u := t.parsed(); {
	case u.Hostname() == "", u.Fragment != "":
		return errors.New("malformed URL: expected smtp://USER@HOST?to=ADDRESS or https://HOST/PATH; " +
			"omit a mail password with special characters, and enter it at the prompt")
	case t.Only != "" && t.Only != ClusterAlerts && t.Only != ValueAlerts:
		return errors.New("--only must be values or cluster")
	case u.Scheme == "http", u.Scheme == "https":
		return nil
	case t.Heartbeat:
		return errors.New("a heartbeat URL must start with https:// or http://")
	case t.isMail():
		_, err := parseMailbox(u)
		return err
	}
	return errors.New("the URL must start with smtp://, smtps://, https:// or http://")
}

// Name returns a short identifier such as "mail-3fa2c1". It does not depend on the login or the CA, but on
// what the rule selects, so that one address can have several rules.
func (t Target) Name() string {
	u := t.parsed()
	kind, identity := "webhook", u.Host+u.RequestURI()
	switch {
	case t.Command != "":
		return "alertCommand"
	case t.Heartbeat:
		kind = "heartbeat"
	case t.isMail():
		kind, identity = "mail", t.String()
	}
	hash := sha256.Sum256([]byte(identity + t.Rule.identity()))
	return fmt.Sprintf("%s-%x", kind, hash[:3])
}

// HasAddressOf reports whether t differs from other at most in its rule and in what Name ignores.
func (t Target) HasAddressOf(other Target) bool {
	t.Rule = other.Rule
	return t.Name() == other.Name()
}

// String describes the target without its secrets.
func (t Target) String() string {
	u := t.parsed()
	switch {
	case t.Command != "":
		return t.Command
	case t.isMail():
		box, _ := parseMailbox(u) // sending reports the error
		return box.to + " via " + u.Host
	}
	return u.Scheme + "://" + u.Host + "/***"
}

// A rejection is a response that may be caused by the content of a message. Some receivers give the same
// response to every message, for example for a revoked key, so a rejection alone proves nothing.
type rejection struct{ error }

func isRejection(err error) bool { return errors.As(err, new(rejection)) }

var errNoResponse = errors.New("the server did not respond in time")

// isUnreachable reports whether err is a failure to connect, or the silence of a web server. No mail server has then seen a login.
func isUnreachable(err error) bool {
	e, ok := errors.AsType[*net.OpError](err)
	dialFailed := ok && e.Op == "dial"
	return dialFailed || errors.Is(err, errNoResponse)
}

// send delivers m, or calls a heartbeat URL. output is that of a command.
func (t Target) send(ctx context.Context, m message) (output string, err error) {
	switch {
	case t.Command != "":
		return alertCommand(t.Command).exec(ctx, m, alertTimeout)
	case t.isMail():
		err = t.sendMail(ctx, m)
	case t.Heartbeat:
		err = t.callHeartbeat(ctx)
	default:
		err = t.postWebhook(ctx, m)
	}
	return "", err
}

// probe checks as much of the path to the target as is possible without delivering a message.
func (t Target) probe(ctx context.Context) error {
	switch {
	case t.Command != "":
		if err := unix.Access(t.Command, unix.X_OK); err != nil {
			return fmt.Errorf("%s cannot be run: %w", t.Command, err)
		}
		return nil
	case t.isMail():
		return t.runSession(ctx, nil)
	}
	return t.probeWebServer(ctx)
}

// connectionError replaces an error of a network library, which may quote the URL or the server's response.
// It keeps only texts that this machine has produced, and the names in a certificate.
func connectionError(err error) error {
	if e, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		text := Sanitize(e.Error())
		if errors.As(e, new(x509.UnknownAuthorityError)) {
			text += "; install the package ca-certificates, or add the target with --server-ca FILE"
		}
		return errors.New(text)
	}
	if e, ok := errors.AsType[*net.OpError](err); ok {
		return e
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return errNoResponse
	case errors.Is(err, io.EOF):
		return errors.New("the server closed the connection")
	}
	return errors.New("the server's response does not fit the protocol: check the scheme and the port of the URL")
}

func (t Target) tlsConfig() *tls.Config {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if t.CA != "" {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM([]byte(t.CA))
	}
	return config
}
