package backup

import "github.com/tarbitrator/tarbitrator/internal/id"

// Rebuild is what a new cluster needs to take the place of the saved one. Only Sealed is authenticated.
type Rebuild struct {
	Series      id.Cluster `json:"series,string"`       // see meta.View.BackupSeries
	SessionSeed id.Cluster `json:"session_seed,string"` // see meta.View.SessionSeed
	Sealed      []byte     `json:"sealed,omitempty"`    // a rebuild.State; empty if the cluster has no recovery key
}
