package core

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
)

func TestPrefer(t *testing.T) {
	bestFirst := []struct {
		standing
		leaves Cause // for any earlier voter
	}{
		{standing{servingSide: true}, CauseUnknown},
		{standing{}, CauseMoved},
		{standing{rank: 2, servingSide: true}, CausePreferred},
		{standing{disk: peer.DiskSlow}, CauseDiskSlow},
		{standing{drained: true}, CauseRequested},
		{standing{disk: peer.DiskDamaged}, CauseRequested},
		{standing{disk: peer.DiskNoRows}, CauseDiskFull},
		{standing{disk: peer.DiskFull}, CauseDiskFull},
		{standing{lagging: true}, CauseRequested},
		{standing{leaving: CauseStopped}, CauseStopped},
	}
	for i, a := range bestFirst {
		for j, b := range bestFirst {
			better, why := prefer(a.standing, b.standing)
			if better != (i < j) || better && why != b.leaves {
				t.Errorf("prefer(%+v, %+v) = %t, %v", a.standing, b.standing, better, why)
			}
		}
	}
}
