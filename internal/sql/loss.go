package sql

// AcceptLoss is ALTER DATABASE db ACCEPT LOSS. It gives up the rows that damaged disks have lost on all replicas.
type AcceptLoss struct{ Database string }

// String implements Statement.
func (s *AcceptLoss) String() string {
	return "ALTER DATABASE " + quoteName(s.Database) + " ACCEPT LOSS"
}

// Permissions implements Statement.
func (*AcceptLoss) Permissions() []Permission { return superUserOnly }
