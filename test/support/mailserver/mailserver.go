// Package mailserver runs an SMTP server with TLS and a login for tests.
package mailserver

import (
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/emersion/go-sasl"
	"github.com/emersion/go-smtp"

	"github.com/tarbitrator/tarbitrator/internal/network"
)

// Password is the password of every account. It needs escaping in a URL.
const Password = "s3cret/#?"

// A Server accepts mail for example.com.
type Server struct {
	Addr string
	CA   string // its certificate in PEM format

	mu     sync.Mutex
	mail   []string
	filter func(message string) *smtp.SMTPError
}

// SetFilter makes the server refuse each message for which filter returns a reply. Calls may overlap.
func (s *Server) SetFilter(filter func(message string) *smtp.SMTPError) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.filter = filter
}

// Start runs a server until the test ends. mode is "starttls", "tls", or "plain" for a relay without
// TLS and login. Only the last works on the simulated network of package bubble.
func Start(t *testing.T, mode string) *Server {
	t.Helper()
	return StartAt(t, mode, "127.0.0.1")
}

// StartAt is like Start, but listens at another IP address, which the certificate does not cover.
func StartAt(t *testing.T, mode, ip string) *Server {
	t.Helper()
	l, err := network.Listen("tcp", ip+":0")
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{Addr: l.Addr().String()}

	var config *tls.Config
	if mode != "plain" {
		web := httptest.NewTLSServer(nil) // supplies a certificate for 127.0.0.1
		web.Close()
		config = &tls.Config{Certificates: web.TLS.Certificates, MinVersion: tls.VersionTLS12}
		s.CA = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw}))
	}

	server := smtp.NewServer(smtp.BackendFunc(func(*smtp.Conn) (smtp.Session, error) {
		return &session{server: s, allowed: mode == "plain"}, nil
	}))
	server.ErrorLog = log.New(io.Discard, "", 0)
	switch mode {
	case "starttls":
		server.TLSConfig = config
	case "tls":
		l = tls.NewListener(l, config)
	}
	go server.Serve(l) //nolint:errcheck // it ends with the listener
	t.Cleanup(func() { l.Close() })
	return s
}

// Messages returns the received messages with their headers, the oldest first.
func (s *Server) Messages() (list []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.mail {
		list = append(list, strings.NewReplacer("=\r\n", "", "=3D", "=").Replace(m)) // the body is quoted-printable
	}
	return list
}

// Count returns the number of received messages that contain text.
func (s *Server) Count(text string) (n int) {
	for _, m := range s.Messages() {
		if strings.Contains(m, text) {
			n++
		}
	}
	return n
}

type session struct {
	server  *Server
	allowed bool
}

func (*session) Reset()                   {}
func (*session) Logout() error            { return nil }
func (*session) AuthMechanisms() []string { return []string{sasl.Plain} }

func (s *session) Auth(string) (sasl.Server, error) {
	return sasl.NewPlainServer(func(_, _, password string) error {
		if password != Password {
			return fmt.Errorf("wrong password %s", password) // the client must not repeat it
		}
		s.allowed = true
		return nil
	}), nil
}

func (s *session) Mail(string, *smtp.MailOptions) error {
	if !s.allowed {
		return smtp.ErrAuthRequired
	}
	return nil
}

func (*session) Rcpt(to string, _ *smtp.RcptOptions) error {
	if !strings.HasSuffix(to, "@example.com") {
		return &smtp.SMTPError{Code: 550, EnhancedCode: smtp.EnhancedCode{5, 1, 1}, Message: "no mailbox " + to}
	}
	return nil
}

func (s *session) Data(r io.Reader) error {
	text, err := io.ReadAll(r)
	s.server.mu.Lock()
	filter := s.server.filter
	s.server.mu.Unlock()
	if filter != nil {
		if reply := filter(string(text)); reply != nil {
			return reply
		}
	}

	s.server.mu.Lock()
	defer s.server.mu.Unlock()
	s.server.mail = append(s.server.mail, string(text))
	return err
}
