package status

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// An AlertDuty determines which host sends alert notifications: the mnode leader, or every host if
// there is no leader.
type AlertDuty struct {
	Master id.Host // the mnode leader; zero if none is known
	Self   id.Host
	// ClusterName is empty if the cluster has no name.
	ClusterName string
	// Notified lists the notified alarms in the last response from another leader. It may be nil.
	Notified   []alarm.Notified
	NotifiedAt time.Time // time of that response
}
