package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file computes the checksum of a database, with which users compare two clusters. It is read
// in pages, one vgroup after another, each page from the current leader. No state is kept between
// pages, so the result is consistent only if there are no concurrent writes.

// checksumPageBytes is the approximate number of bytes read for one page.
const checksumPageBytes = 1 << 20

// ChecksumPosition is the position at which a page begins. The zero value requests the first
// page, and in ChecksumPage.Next it marks the last.
type ChecksumPosition struct {
	Group  id.Group
	Cursor delta.Cursor
}

// ChecksumRequest requests one page of checksums for a time range of a database.
type ChecksumRequest struct {
	Database string
	Span     block.Range
	From     ChecksumPosition
}

// ChecksumPage is one page of a checksum. The checksum is the sum of all pages.
type ChecksumPage struct {
	delta.Summary
	Next ChecksumPosition
}

// Checksum returns one page. It covers all writes that were acknowledged before the call.
func (b *Service) Checksum(ctx context.Context, s access.Session, r ChecksumRequest) (page ChecksumPage, _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, b.config.MaxWait, outcome.ErrWaitTimeout)
	defer cancel()
	need := sql.Permission{Right: sql.RightRead, On: sql.TableName{Database: r.Database}}
	if err := b.access.Allow(ctx, s, access.RequestName("checksum of "+r.Database), need); err != nil {
		return page, err
	}

	leave, err := access.Enter(ctx, b.transfers, s, 1, transferKinds)
	if err != nil {
		return page, err
	}
	defer leave()

	db, err := b.router.Database(ctx, r.Database)
	if err != nil {
		return page, err
	}
	r.From.Group = cmp.Or(r.From.Group, db.Groups[0])
	groupIndex := slices.Index(db.Groups, r.From.Group)
	if groupIndex < 0 {
		return page, noVgroupError(
			fmt.Sprintf("the vgroups of database %s changed while its checksum was computed: request it again", db.Name))
	}

	if page, err = methodChecksum.Call(ctx, b.cluster.Forward, r.From.Group, r); err != nil {
		return page, err
	}

	// A page never spans two vgroups. After the last page of the last vgroup, Next stays zero.
	if page.Next.Cursor.End {
		page.Next = ChecksumPosition{}
		if groupIndex+1 < len(db.Groups) {
			page.Next.Group = db.Groups[groupIndex+1]
		}
	}
	return page, nil
}

// handleChecksum reads a page of a group that this host leads.
func (b *Service) handleChecksum(ctx context.Context, g id.Group, r ChecksumRequest) (ChecksumPage, error) {
	v, ok := b.cluster.Vnode(g)
	if !ok {
		return ChecksumPage{}, consensus.ErrNoGroup
	}
	db, _ := b.cluster.View().Database(r.Database)
	groups, err := route.Siblings(db, g)
	if err == nil {
		err = v.Read(ctx) // the barrier for linearizable reads
	}
	if err != nil {
		return ChecksumPage{}, err
	}
	page := ChecksumPage{Next: r.From}
	// Every vgroup has a copy of each super table, but only one may count it.
	owns := func(stable string) bool { return route.ShardOf(stable, groups) == g }
	page.Summary, err = delta.Summarize(ctx, v, &page.Next.Cursor, r.Span, checksumPageBytes, owns)
	if err == nil && !page.Next.Cursor.End && b.config.Throttle != nil {
		err = b.config.Throttle(ctx, checksumPageBytes, 0)
	}
	return page, err
}
