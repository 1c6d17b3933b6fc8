package access

import (
	"cmp"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/senders"
)

// This file defines Session, the identity and defaults of an authenticated client. A protocol
// endpoint creates one for each request. It is passed by value and never sent to another host.

// SocketAddress is the Address of a client on the host's Unix socket.
const SocketAddress = "socket"

// Session describes the client of one statement.
type Session struct {
	User     string
	Address  string         // client address, for logging
	Database string         // default for unqualified table names; need not exist
	Zone     *time.Location // for time literals without a zone; nil means the host's zone
	Token    bool           // authenticated by a token, which does not prove knowledge of the password
	Pipe     bool           // the sender is a pipe of another cluster, which may write into a read-only database
	Internal bool           // the host's own records, which do not count as arriving data
	Import   bool           // the client has declared its rows to be history, with "Prefer: import"
	Itemizes bool           // the client gets a list of its rejected lines, as it does with Import
	Copies   bool           // the rows come from another table or database, like those of a stream, or with "Prefer: import=copy"
	Stream   bool           // the statement computes or checks the results of a stream
	// WritesRecords lets the session add to the change log. It belongs to a request that is admitted already.
	WritesRecords bool
	// NoViews hides all views. An alarm or a stream must not run another account's query with its own rights,
	// even if a view has taken the name of its dropped table.
	NoViews bool
	Reading sql.Reading // of the local times in a query

	// Login is the account as it was when the client's password or token was checked. It is nil for root on the
	// Unix socket and for the host's own work, which need no password.
	Login *meta.User
	// TokenID identifies the token, if Token is true. Logging it out ends the session.
	TokenID meta.Token

	Permit *Permit // of the current statement; set by the query engine
}

// isRevoked reports whether the login of s has ended. current is the present state of its account.
func (s Session) isRevoked(current meta.User) bool {
	return s.Login != nil && !current.SameLogin(*s.Login)
}

// DatabaseOf returns the database of t, or the session's default if t is unqualified.
func (s Session) DatabaseOf(t sql.TableName) string {
	return cmp.Or(t.Database, s.Database)
}

// Sender identifies the session as a writer to a database.
func (s Session) Sender(database string) senders.Key {
	return senders.Key{Account: s.User, Address: s.Address, Database: database}
}

// Account returns the name under which the session's resources are counted.
func (s Session) Account() string {
	if s.Address == SocketAddress {
		return "" // an operator does not queue behind applications that log in as root
	}
	return s.User
}
