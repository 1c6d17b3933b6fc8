package holder

import (
	"net/netip"
	"runtime"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// TestOwnAddressSurvives reconfigures the interface while the virtual address is held.
func TestOwnAddressSurvives(t *testing.T) {
	for _, own := range []string{"10.0.0.1/24", "10.0.0.50/24", "10.0.0.50/32"} {
		t.Run(own, func(t *testing.T) {
			runtime.LockOSThread() // the thread and its namespace end with the test
			if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
				t.Skip("needs root:", err)
			}
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			link, err := netlink.LinkByName("lo")
			must(err)
			must(netlink.LinkSetUp(link))
			before, _ := netlink.ParseAddr("10.0.0.1/24")
			after, _ := netlink.ParseAddr(own)
			must(netlink.AddrAdd(link, before))
			a := &address{prefix: netip.MustParsePrefix("10.0.0.50/24")}
			for range 2 {
				must(a.Check())
				must(a.Hold(1, now()+10*time.Second))
			}

			must(netlink.AddrDel(link, before))
			must(a.Hold(1, now()+10*time.Second))
			must(netlink.AddrReplace(link, after))
			if a.Check() == nil {
				must(a.Hold(1, now()+10*time.Second))
			}
			must(a.Stop())

			list, err := netlink.AddrList(link, netlink.FAMILY_V4)
			must(err)
			if len(list) != 2 || !list[1].Equal(*after) || list[1].Flags&unix.IFA_F_PERMANENT == 0 {
				t.Errorf("addresses: %v, want 127.0.0.1 and a permanent %s", list, own)
			}
		})
	}
}
