package api

import (
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loglimit"
)

// msgLoginAccepted is a message of the audit log. See docs/reference/security.md.
const msgLoginAccepted = "login accepted"

const (
	loginIdleTime     = time.Hour // after this long without a request, the next one is a new login
	maxActiveLogins   = 1 << 14   // a full table evicts a random entry, which only repeats a record
	maxLoggedAccounts = 4096
)

// loginLog writes successful logins to the audit log. It is safe for concurrent use.
//
// HTTP clients authenticate every request, so a login is the first request of an account from an address
// after loginIdleTime without one. Each account has its own rate limit, so that none can hide the logins
// of another.
type loginLog struct {
	log *slog.Logger

	mu        sync.Mutex
	lastSeen  map[activeLogin]*time.Time
	byAccount map[string]*slog.Logger
}

type activeLogin struct {
	user string
	from netip.Prefix // invalid for the Unix socket
}

func newLoginLog(log *slog.Logger) *loginLog {
	return &loginLog{log: log, lastSeen: map[activeLogin]*time.Time{}, byAccount: map[string]*slog.Logger{}}
}

// record notes an authenticated request, and logs it if it is a login.
func (l *loginLog) record(user string, from netip.Prefix) {
	if log := l.loggerFor(activeLogin{user, from}); log != nil {
		log.Info(msgLoginAccepted, "user", user, "from", formatAddress(from))
	}
}

// loggerFor marks a login as active. It returns the account's logger, or nil if the login was active before.
func (l *loginLog) loggerFor(login activeLogin) *slog.Logger {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if last := l.lastSeen[login]; last != nil && now.Sub(*last) < loginIdleTime {
		*last = now
		return nil
	}
	login.user = strings.Clone(login.user) // the caller's string may share its memory with the password
	putBounded(l.lastSeen, maxActiveLogins, login, new(now))
	if l.byAccount[login.user] == nil {
		putBounded(l.byAccount, maxLoggedAccounts, login.user, loglimit.New(l.log))
	}
	return l.byAccount[login.user]
}
