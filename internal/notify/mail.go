package notify

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	netmail "net/mail"
	"net/textproto"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/wneessen/go-mail"
	"github.com/wneessen/go-mail/smtp"

	"github.com/tarbitrator/tarbitrator/internal/network"
)

const (
	// attachmentTimeout limits the submission of a mail with a file. The largest report needs that long at 300 kbit/s.
	attachmentTimeout = 3 * time.Minute
	// libraryTimeout is so long that the context of a session always ends first.
	libraryTimeout = 2 * attachmentTimeout
)

// A mailbox holds the parts of an smtp:// or smtps:// URL. It has one recipient, because a rejected
// recipient would fail the mail for all others.
type mailbox struct {
	server      string // host:port
	from, to    string
	implicitTLS bool // TLS from the first byte, instead of STARTTLS
	plaintext   bool
}

func parseMailbox(u *url.URL) (mailbox, error) {
	options, err := url.ParseQuery(strings.ReplaceAll(u.RawQuery, "+", "%2B")) // as in ops+plant@example.com
	if err != nil || len(u.Path) > 1 {
		return mailbox{}, errors.New("malformed mail URL: expected smtp://USER@HOST?to=ADDRESS")
	}

	box := mailbox{to: options.Get("to"), implicitTLS: u.Scheme == "smtps", plaintext: options.Get("tls") == "off"}
	if len(options["to"]) != 1 || !isAddress(box.to) {
		return mailbox{}, errors.New("a mail URL needs one recipient, such as ?to=ops@example.com; add a target for each recipient")
	}
	for name := range options {
		isAddressOption := name == "to" || name == "from"
		isTLSOff := name == "tls" && box.plaintext
		if !isAddressOption && !isTLSOff {
			return mailbox{}, errors.New("a mail URL takes only the options to=ADDRESS, from=ADDRESS and tls=off")
		}
	}

	defaultSender := box.to
	if isAddress(u.User.Username()) {
		defaultSender = u.User.Username()
	}
	box.from = cmp.Or(options.Get("from"), defaultSender)
	if !isAddress(box.from) {
		return mailbox{}, errors.New("the option from needs an address, such as tnode@example.com")
	}

	defaultPort := "587"
	switch {
	case box.plaintext && u.User != nil:
		return mailbox{}, errors.New("tls=off would expose the password: remove either that option or the login")
	case box.implicitTLS:
		defaultPort = "465"
	case box.plaintext:
		defaultPort = "25"
	}
	box.server = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), defaultPort))
	return box, nil
}

// isAddress reports whether s is one mail address without a display name.
func isAddress(s string) bool {
	a, err := netmail.ParseAddress(s)
	return err == nil && a.Address == s
}

// LacksPassword reports whether t is a mail target with a user but no password.
func (t Target) LacksPassword() bool {
	login := t.parsed().User
	_, hasPassword := login.Password()
	return t.isMail() && login != nil && !hasPassword
}

// WithPassword returns t with the password of its login set.
func (t Target) WithPassword(password string) Target {
	u := t.parsed()
	u.User = url.UserPassword(u.User.Username(), password)
	t.URL = u.String()
	return t
}

func (t Target) sendMail(ctx context.Context, m message) error {
	box, err := parseMailbox(t.parsed())
	if err != nil {
		return err
	}

	msg := mail.NewMsg()
	if err := errors.Join(msg.From(box.from), msg.To(box.to)); err != nil {
		return err
	}
	msg.Subject(m.Subject)
	msg.SetGenHeader("Auto-Submitted", "auto-generated") // suppresses out-of-office replies (RFC 3834)
	msg.SetBodyString(mail.TypeTextPlain, m.String())
	if m.file != nil {
		asCSV := mail.WithFileContentType("text/csv; charset=utf-8")
		if err := msg.AttachReader(m.file.Name, bytes.NewReader(m.file.Content), asCSV); err != nil {
			return fmt.Errorf("attach the report: %w", err)
		}
	}
	return t.runSession(ctx, msg)
}

// submissions holds, for each server to which this process is submitting a mail, a channel that is closed at the end.
// Microsoft 365 takes three mails of an account at once, which leaves one for each machine of a site.
var submissions sync.Map

var errTurnMissed = errors.New("the mails to the other recipients on this server took too long: use one mailing list instead")

// awaitTurn waits until no other mail is being submitted to server. The caller must call release after its own mail.
func awaitTurn(ctx context.Context, server string) (release func(), _ error) {
	done := make(chan struct{})
	for {
		other, isBusy := submissions.LoadOrStore(server, done)
		if !isBusy {
			return func() {
				submissions.Delete(server)
				close(done)
			}, nil
		}

		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, errTurnMissed
		}
	}
}

// mailboxStatus matches the status codes that blame an address, a disabled or full mailbox, or routing and its
// quotas (RFC 3463). Some servers send them only after the content.
var mailboxStatus = regexp.MustCompile(`^5\.(1\.|2\.[12]\b|4\.)`)

// writeMail sends the content. Only a permanent failure after it is a rejection: earlier replies cannot depend on
// the content, codes below 500 are temporary, and those below 550 concern the protocol or the login (RFC 5321).
func writeMail(session *smtp.Client, msg *mail.Msg) error {
	w, err := session.Data()
	if err != nil {
		return mailError(err, messageRejected)
	}
	if _, err := msg.WriteTo(w); err != nil {
		return mailError(err, messageRejected)
	}

	err = w.Close()
	reply, ok := errors.AsType[*textproto.Error](err)
	if !ok || reply.Code < 550 || mailboxStatus.MatchString(reply.Msg) || passwordsDisabled.MatchString(reply.Msg) {
		return mailError(err, messageRejected)
	}
	return rejection{mailError(err, messageRejected)}
}

// runSession connects to the mail server, logs in, names the sender and the recipient, and submits msg.
// For a probe, msg is nil.
func (t Target) runSession(ctx context.Context, msg *mail.Msg) (err error) {
	u := t.parsed()
	box, err := parseMailbox(u)
	if err != nil {
		return err
	}

	// The library neither closes its connection after a failed login nor watches ctx, so it gets ours.
	dialer := network.Dialer{Timeout: networkTimeout}
	conn, err := dialer.DialContext(ctx, "tcp", box.server)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })
	timeout := time.AfterFunc(networkTimeout, cancel)
	defer timeout.Stop()

	client, err := mail.NewClient(u.Hostname(), t.mailOptions(box, conn)...)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil && ctx.Err() != nil && !errors.Is(err, errTurnMissed) {
			err = fmt.Errorf("%s did not respond in time; note that port 465 needs smtps://", box.server)
		}
	}()

	session, err := client.DialToSMTPClientWithContext(ctx)
	if err != nil {
		return sessionError(err)
	}
	defer session.Quit() //nolint:errcheck // the server has already accepted or rejected the mail

	if err := nameEnvelope(session, box); err != nil || msg == nil {
		return err
	}

	// The wait is not the server's fault, so the content gets a timeout of its own.
	timeout.Stop()
	release, err := awaitTurn(ctx, box.server)
	if err != nil {
		return err
	}
	defer release()
	if len(msg.GetAttachments()) > 0 {
		timeout.Reset(attachmentTimeout)
	} else {
		timeout.Reset(networkTimeout)
	}
	if err := session.UpdateDeadline(libraryTimeout); err != nil {
		return connectionError(err)
	}
	return writeMail(session, msg)
}

func nameEnvelope(session *smtp.Client, box mailbox) error {
	if err := session.Mail("<" + box.from + ">"); err != nil {
		return mailError(err, senderRejected)
	}
	return mailError(session.Rcpt("<"+box.to+">"), recipientRejected)
}

// mailOptions configures a client that uses conn.
func (t Target) mailOptions(box mailbox, conn net.Conn) []mail.Option {
	u, config := t.parsed(), t.tlsConfig()
	config.ServerName = u.Hostname()
	startTLS := mail.TLSMandatory
	if box.implicitTLS || box.plaintext {
		startTLS = mail.NoTLS
	}
	if box.implicitTLS {
		conn = tls.Client(conn, config)
	}
	options := []mail.Option{
		mail.WithDialContextFunc(func(context.Context, string, string) (net.Conn, error) { return conn, nil }),
		mail.WithTLSPolicy(startTLS), mail.WithTLSConfig(config),
		mail.WithTimeout(libraryTimeout),
	}
	if u.User == nil {
		return options
	}
	password, _ := u.User.Password()
	// Servers often offer challenge-response mechanisms that their password store cannot serve.
	mechanisms := mail.WithOpportunisticSMTPAuth(mail.SMTPAuthPlain, mail.SMTPAuthLogin)
	return append(options, mechanisms, mail.WithUsername(u.User.Username()), mail.WithPassword(password))
}
