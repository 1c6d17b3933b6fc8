package host

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file raises an alarm for a disk that has lost synced writes: committed entries on a data host (R58 in
// docs/internals/quorum.md), or votes on an arbitrator (R30). The host that finds the loss saves it in its
// Record, and its status reports carry the finding to the other hosts.

// watchLosses saves the losses that the local leaders find.
func (h *Host) watchLosses(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case loss := <-h.groups.Losses():
			h.saveLostWrites(record.LostWrites{Machine: h.suspects(loss), Found: time.Now()})
		}
	}
}

// suspects names the host that wrote the lost entries, or all hosts of their group if that is unknown.
func (h *Host) suspects(loss core.WritesLost) string {
	v := h.View()
	if d, known := v.DnodeOf(loss.Writer); known && !loss.Writer.IsZero() {
		return status.DnodeName(d.ID)
	}

	var names []string
	g, _ := v.Group(loss.Group)
	for _, d := range v.CurrentDnodes() {
		if _, isMember := g.MemberByUUID(d.UUID); isMember {
			names = append(names, status.DnodeName(d.ID))
		}
	}
	if len(names) == 0 { // the cached View is lost, or predates the group
		return "a data host"
	}
	return strings.Join(names, " or ")
}

func (h *Host) saveLostWrites(l record.LostWrites) {
	if err := h.record.AddLostWrites(l); err != nil {
		h.log.Error("saving the alarm for a disk that has lost writes failed", "machine", l.Machine, "err", err)
	}
}

// LostWriteFindings returns a finding for each disk whose loss of writes this host has found within the last day.
func (h *Host) LostWriteFindings() (found []alarm.Finding) {
	for _, l := range h.record.LostWrites() {
		// The object is not the machine, because tnode safe must let the operator switch that off and repair it.
		f := alarm.Finding{Code: alarm.VolatileStorage, Object: "disk of " + l.Machine}
		at := l.Found.UTC().Format(time.RFC3339)
		if l.Votes {
			f.Description = fmt.Sprintf("%s has lost synced writes, but no rows, and has reset itself (found at %s)", l.Machine, at)
			f.Action = "unless its directory was restored from a copy, replace its memory card or disk with one that survives a power cut"
		} else {
			f.Description = fmt.Sprintf("acknowledged writes are lost: the disk of %s has not kept them (found at %s)", l.Machine, at)
			f.Action = "send the last rows before the outage again, and repeat the last changes of tables and users; " +
				"then turn off the write cache of that disk, or replace it"
		}
		f.Action += ". This alarm clears after a day"
		found = append(found, f)
	}
	return found
}
