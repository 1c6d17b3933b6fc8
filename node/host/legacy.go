package host

import (
	"log/slog"

	"github.com/tarbitrator/tarbitrator/internal/level"
)

// WayBack is whether programs below level.Files may start on this directory. It closes when the
// cluster gets that level, or earlier if this host can't keep the log that they would need.
type WayBack struct {
	record *Record
	log    *slog.Logger
}

// WayBack returns that of this host.
func (h *Host) WayBack() WayBack { return WayBack{h.record, h.log} }

// IsOpen reports whether they may.
func (w WayBack) IsOpen() bool { return !w.record.get().Level.Has(level.Files) }

// Close keeps them out, durably. The cluster's level stays what it is.
func (w WayBack) Close(why string) error {
	err := w.record.change(func(c *contents) { c.setLevels(c.clusterLevel(), level.Files) })
	if err == nil {
		w.log.Warn("the way back is closed: an older program does not start here any more; upgrade the other hosts", "reason", why)
	}
	return err
}

func (c *contents) clusterLevel() level.Level { return c.Level - c.Ahead }

// setLevels notes that of the cluster, and one that the directory needs beside it.
func (c *contents) setLevels(cluster, needed level.Level) {
	c.Level = max(c.Level, cluster, needed)
	c.Ahead = c.Level - cluster
}
