package peer

// A Role is what the peer of a connection has proved to be. The handshake decides it once, from the
// credential that the peer proved and from how it was dialled. Nothing that a peer merely states,
// such as its host number, affects it. Every decision on what a peer may do depends on its Role.
type Role uint8

// The roles. The zero value has the fewest rights.
const (
	// Stranger has proved only its own directory, and perhaps an admission key. It may call the
	// methods of Net.HandleAll, over a connection that it has dialled.
	Stranger Role = iota
	// Member is a data host that has proved the secret of this host's cluster. It is trusted with everything.
	Member
	// Arbitrator was dialled as an arbitrator, and has proved only its own directory. It may call nothing,
	// and the receiver of its messages must not trust them.
	Arbitrator
	// Client is a data host as an arbitrator sees it: it has proved the VotesKey in Remote.Proved. It may
	// send messages, and call the same methods as a Stranger.
	Client
)

// involvesArbitrator reports whether a connection to a peer with this role joins a cluster and its arbitrator.
func (r Role) involvesArbitrator() bool { return r == Arbitrator || r == Client }
