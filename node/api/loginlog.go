package api

import (
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loglimit"
	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// msgLoginAccepted is a message of the audit log. See docs/reference/security.md.
const msgLoginAccepted = "login accepted"

const (
	loginIdleTime     = time.Hour // after this long without a request, the next one is a new login
	maxActiveLogins   = 1 << 14   // a full table evicts a random entry, which only repeats a record
	maxLoggedAccounts = 4096

	// All devices of a plant may share an account, and log in together after a failover. These
	// limits amount to 0.4 MiB and then 1 KiB a second, far less than an account may log with changes.
	loginBurst    = 4000
	loginInterval = 100 * time.Millisecond
)

// loginLog writes logins to the audit log. It is safe for concurrent use.
//
// HTTP clients authenticate every request, so a login is the first request of an account from an address
// after loginIdleTime without one. Each account has its own rate limits, so that none can hide the records
// of another.
type loginLog struct {
	log *slog.Logger

	mu sync.Mutex
	// Invariant: lastSeen holds only logins that were logged, so a later request makes up for an omitted record.
	lastSeen  map[activeLogin]*time.Time
	byAccount map[string]*accountLog
}

type activeLogin struct {
	user string
	from netip.Prefix // invalid for the Unix socket
}

// accountLog holds the rate limits of one account.
type accountLog struct {
	accepted rate.Bucket  // each accepted login costs loginInterval
	skipped  int          // requests that the bucket has kept out of the log since its last record
	limited  *slog.Logger // for refusals and tokens
}

func newLoginLog(log *slog.Logger) *loginLog {
	return &loginLog{log: log, lastSeen: map[activeLogin]*time.Time{}, byAccount: map[string]*accountLog{}}
}

// record notes an authenticated request, and logs it if it is a login.
func (l *loginLog) record(user string, from netip.Prefix) {
	if log := l.begin(activeLogin{user, from}); log != nil {
		log.Info(msgLoginAccepted, "user", user, "from", formatAddress(from))
	}
}

// begin marks a login as active, and returns the logger for its record. It returns nil if the login
// was active before, or exceeds the rate limit.
func (l *loginLog) begin(login activeLogin) *slog.Logger {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if last := l.lastSeen[login]; last != nil && now.Sub(*last) < loginIdleTime {
		*last = now
		return nil
	}
	account := l.accountLocked(login.user)
	if account.accepted.Debt(now) >= loginBurst*loginInterval {
		account.skipped++
		return nil
	}
	account.accepted.Take(now, loginInterval)
	login.user = strings.Clone(login.user) // the caller's string may share its memory with the password
	putBounded(l.lastSeen, maxActiveLogins, login, new(now))
	if account.skipped == 0 {
		return l.log
	}
	log := l.log.With("skipped", account.skipped)
	account.skipped = 0
	return log
}

// limited returns the logger for the refusals and tokens of an account.
func (l *loginLog) limited(user string) *slog.Logger {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.accountLocked(user).limited
}

func (l *loginLog) accountLocked(user string) *accountLog {
	if l.byAccount[user] == nil {
		putBounded(l.byAccount, maxLoggedAccounts, strings.Clone(user), &accountLog{limited: loglimit.New(l.log)})
	}
	return l.byAccount[user]
}
