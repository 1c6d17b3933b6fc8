package quota

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

func TestQuotaDefaultsAndAlarms(t *testing.T) {
	q := quotaLimits(conf.Config{}, 2<<30)
	if q.MaxCatalogBytes != 256<<20 || q.MaxVnodes != 256 {
		t.Errorf("defaults for 2 GiB: %+v", q)
	}
	for _, c := range []struct {
		catalogMiB int64
		vnodes     int
	}{{204, 204}, {205, 204}, {204, 205}, {205, 205}} {
		got := fmt.Sprint(quotaFindings("h", q, c.catalogMiB<<20, c.vnodes))
		namesCatalog, namesVnodes := strings.Contains(got, "catalogMemory"), strings.Contains(got, "supportVnodes")
		if namesCatalog != (c.catalogMiB == 205) || namesVnodes != (c.vnodes == 205) || (got == "[]") == (namesCatalog || namesVnodes) {
			t.Errorf("%+v: got %s, want an alarm that names the limits used to 80%%", c, got)
		}
	}
}

func TestCatalogQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		on := func(g id.Group, hosts ...id.Host) meta.Group {
			group := meta.Group{ID: g}
			for _, n := range hosts {
				group.Members = append(group.Members, meta.Member{Dnode: n})
			}
			return group
		}
		// This is host 1. Host 2 has less memory, and its report of the shared vgroup is out of date.
		mine, shared, theirs := on(2, 1), on(3, 1, 2), on(4, 2)
		used := int64(530)
		q := &catalogQuota{limit: 1000, used: func() int64 { return used }, reportDelay: time.Second, reserved: map[id.Host]int64{}}
		q.update([]meta.Group{mine, shared, theirs}, map[id.Group]int64{2: 500, 3: 30},
			map[id.Host]plan.Quota{2: {MaxCatalogBytes: 100, CatalogBytes: map[id.Group]int64{3: 1, 4: 20}}})
		wantFree := func(why string, bytes int64, groups ...meta.Group) (release func()) {
			t.Helper()
			if _, err := q.reserve(1, groups, bytes+1, false); !errors.Is(err, fault.ErrCatalogFull) {
				t.Fatalf("%s: %d bytes: got %v, want ErrCatalogFull", why, bytes+1, err)
			}
			release, err := q.reserve(1, groups, bytes, false)
			if err != nil {
				t.Fatalf("%s: %d bytes: %v", why, bytes, err)
			}
			return release
		}
		wantFree("own limit", 470, mine)()
		release := wantFree("limit of the follower", 50, shared)
		wantFree("beside a statement in flight", 420, mine)()
		release()
		used += 10
		wantFree("growth since the last report", 40, shared)()
		wantFree("super table", 20, shared, theirs)()
		wantFree("growth that only a report will show", 20, shared)()
		time.Sleep(2 * q.reportDelay)
		wantFree("after that report", 40, shared)()
	})
}
