package query

import "time"

// SocketAddress is the Address of a client on the host's Unix socket.
const SocketAddress = "socket"

// Session is what a statement needs to know about who sent it. It lives as
// long as the statement.
type Session struct {
	User     string
	Address  string         // where the client is, for the log
	Database string         // for tables named without one; may not exist
	Zone     *time.Location // in which time literals without a zone are read; nil: the host's
	Token    bool           // the client has sent a token, and need not know the password
	Pipe     bool           // the sender is a pipe of another cluster, which may write into a read-only database
}

// account returns the name under which the session's resources are counted.
func (s Session) account() string {
	if s.Address == SocketAddress {
		return "" // an operator does not queue behind applications that log in as root
	}
	return s.User
}
