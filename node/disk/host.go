package disk

import (
	"context"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// Host is the interface to the host that owns the disk.
type Host interface {
	Self() id.UUID
	Dnode() id.Host
	View() *meta.View
	Overview() status.Overview
	FullMembers() status.FullMembers
	// ReportSoon sends this host's status report ahead of its schedule.
	ReportSoon()
	// RepairFiles rewrites the host's own files if they are damaged, and returns that damage.
	RepairFiles() (damage error)

	// Vnode returns this host's replica of g, unless it is in the trash. AnyVnode and Vnodes include the trash.
	Vnode(g id.Group) (*vnode.Vnode, bool)
	AnyVnode(g id.Group) (*vnode.Vnode, bool)
	Vnodes() []*vnode.Vnode
	// StoppedDirs returns the directories of the stopped and replaced replicas of g, newest first.
	StoppedDirs(g id.Group) ([]string, error)
	// UpToDate reports whether this host's replica of g has the committed entries.
	UpToDate(g id.Group) bool

	// Ask calls a method once on another host, and AskLeader on the leader of g.
	Ask(ctx context.Context, target id.UUID, g id.Group, method string, body []byte) ([]byte, error)
	AskLeader(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error)
}

// Groups is the interface to the host's Raft groups. *consensus.Host implements it.
type Groups interface {
	Status(g id.Group) (consensus.Status, bool)
	Withdraw(groups []id.Group)
	DiskDamaged(damaged bool)
}
