package faults

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// smallDisks configures disks that fill up after a few seconds of writes.
var smallDisks = rig.Options{Disks: true, DiskMB: 192, Memory: true}

// reclaimTimeout is how soon rows must be accepted again after a statement frees space. Purging the
// trash takes five seconds of it.
const reclaimTimeout = 15 * time.Second

// walSizeSlack is how much the size of the WAL varies: three segments.
const walSizeSlack = 12 << 20

// bulk is a table of incompressible rows in its own database.
type bulk struct {
	*cluster
	name  string
	first int64 // timestamp of the first row
	count int   // acknowledged rows
}

// bulk creates a database with a bulk table whose timestamps are a month old.
func (cl *cluster) bulk(database string) *bulk {
	cl.t.Helper()
	b := &bulk{cluster: cl, name: database + ".t", first: time.Now().AddDate(0, 0, -30).UnixMilli()}
	cl.query(cl.both(), "CREATE DATABASE "+database+" REPLICA 2 VGROUPS 1")
	cl.query(cl.both(), "CREATE TABLE "+b.name+rig.BulkColumns)
	return b
}

// add writes some rows through a host. It returns false if they are refused for lack of space.
func (b *bulk) add(host string) (taken bool) {
	b.t.Helper()
	unsure := false
	b.await("rows are accepted, or refused for lack of space", func() bool {
		response := b.rawResponse(host, rig.BulkInsert(b.name, b.first+int64(b.count)))
		taken = strings.HasPrefix(response, `{"code":0,`)
		unsure = unsure || strings.Contains(response, "outcome unknown")
		return taken || strings.Contains(response, "not enough disk space")
	})
	if taken || unsure && b.stored(host) > b.count {
		b.count += rig.BulkRows
	}
	return taken
}

// fill writes until rows have been refused for longer than it takes to truncate the WAL.
func (b *bulk) fill(host string) {
	b.t.Helper()
	for taken := time.Now(); time.Since(taken) < 4*time.Second; {
		pause := 200 * time.Millisecond
		if b.add(host) {
			taken, pause = time.Now(), 20*time.Millisecond
		}
		if b.bytes() > smallDisks.DiskMB<<20 {
			b.t.Fatalf("%s has accepted more than the disk holds", b.name)
		}
		time.Sleep(pause)
	}
	b.t.Logf("%s is refused after %d MiB in all", b.name, b.bytes()>>20)
}

func (b *bulk) bytes() int { return b.count * rig.BulkRowBytes }

func (b *bulk) stored(host string) int {
	b.t.Helper()
	n, _ := b.query(b.clientFor(host), "SELECT COUNT(*) FROM "+b.name).Int(0, 0)
	return int(n)
}

func (b *bulk) checkCount(host string, want int) {
	b.t.Helper()
	if got := b.stored(host); got != want {
		b.t.Fatalf("%s has %d rows, want %d", b.name, got, want)
	}
}

// checkFreesSpace runs a statement that must free the given number of bytes on each of hosts. Rows
// must be accepted again within reclaimTimeout.
func (cl *cluster) checkFreesSpace(statement string, bytes int, hosts ...string) {
	cl.t.Helper()
	before := map[string]int64{}
	for _, name := range hosts {
		before[name] = cl.used(name)
	}
	cl.query(cl.clientFor(hosts...), statement)
	began := time.Now()
	cl.await(statement+" frees space", func() bool {
		return !slices.ContainsFunc(hosts, func(name string) bool { return before[name]-cl.used(name) < int64(bytes)-walSizeSlack })
	})
	cl.awaitAcceptsRows(hosts[0])
	took := time.Since(began).Round(100 * time.Millisecond)
	if cl.t.Logf("%s: rows are accepted after %v", statement, took); took > reclaimTimeout {
		cl.t.Errorf("want at most %v", reclaimTimeout)
	}
}

// awaitAcceptsRows waits until a host accepts rows, and writes some.
func (cl *cluster) awaitAcceptsRows(host string) {
	cl.t.Helper()
	next := fmt.Sprintf("INSERT INTO %s VALUES (%d, %d)", table(0), 1_700_000_000_000+cl.rows, cl.rows) // the row that write inserts next
	cl.await("rows are accepted again", func() bool { return strings.HasPrefix(cl.rawResponse(host, next), `{"code":0,`) })
	cl.write(host)
}

func (cl *cluster) used(name string) int64 {
	cl.t.Helper()
	used, err := cl.DiskUsed(name)
	cl.must(err)
	return used
}

// awaitDiskFull waits until a host refuses a row with an error that names the full disk and the
// statements that free space. The row is one that write has already inserted.
func (cl *cluster) awaitDiskFull(host, disk string) {
	cl.t.Helper()
	cl.awaitRefusal(host, "INSERT INTO d.t0 VALUES (1700000000000, 0)", `"code":2327,`, "the disk of "+disk, "KEEP", "DELETE FROM", "DROP TABLE")
}

// TestFullOfRows repeatedly fills both disks with rows, and uses each way to free space once.
func TestFullOfRows(t *testing.T) {
	cl := newCluster(t, smallDisks)
	cl.write(rig.A)
	kept, deleted, dropped := cl.bulk("kept"), cl.bulk("deleted"), cl.bulk("dropped")

	kept.fill(rig.A)
	cl.awaitDiskFull(rig.A, "dnode")
	cl.awaitDiskFull(rig.B, "dnode")
	cl.await("the alarm is raised", func() bool { return strings.Contains(cl.rawResponse(rig.A, "SHOW ALARMS"), "DISK_FULL") })
	cl.awaitHealthy()
	master, other := cl.roles()
	cl.kill(master)
	kept.checkCount(other, kept.count)
	cl.kill(other)
	cl.start(master)
	cl.start(other)
	cl.awaitHealthy()
	kept.checkCount(master, kept.count)
	cl.checkFreesSpace("ALTER DATABASE kept KEEP 7", kept.bytes(), rig.A, rig.B)
	cl.query(cl.both(), "ALTER DATABASE kept KEEP 3650")
	kept.checkCount(rig.A, 0)

	deleted.fill(rig.B)
	half := deleted.count / 2
	cl.checkFreesSpace(fmt.Sprintf("DELETE FROM deleted.t WHERE ts < %d", deleted.first+int64(half)), deleted.bytes()/2, rig.A, rig.B)
	deleted.checkCount(rig.A, deleted.count-half)

	dropped.fill(rig.A)
	cl.checkFreesSpace("DROP TABLE dropped.t", dropped.bytes(), rig.A, rig.B)

	deleted.fill(rig.A)
	cl.checkFreesSpace("DROP DATABASE deleted", deleted.bytes()-half*rig.BulkRowBytes, rig.A, rig.B)
	cl.checkIntact()
}

// TestOneHostFullOfRows gives the follower less disk space. The master is nearly full too, so the
// follower must stay in sync, and statements that free space reach it. While it is stopped, the other host accepts rows.
func TestOneHostFullOfRows(t *testing.T) {
	cl := newCluster(t, smallDisks)
	cl.write(rig.A)
	b := cl.bulk("b")
	master, other := cl.roles()
	cl.must(cl.FillDisk(other, 110<<20))
	b.fill(master)
	cl.awaitDiskFull(master, map[string]string{rig.A: "dnode 1", rig.B: "dnode 2"}[other])
	cl.awaitHealthy()
	cl.kill(other)
	cl.awaitAcceptsRows(master)
	cl.start(other)
	cl.awaitHealthy()

	// A restart forgets the hysteresis of a full disk. With a little free space, the follower accepts rows
	// again, and KEEP would then wait for its grace period.
	b.fill(master)
	cl.checkFreesSpace("ALTER DATABASE b KEEP 7", b.bytes(), master, other)
	cl.checkIntact()
}

// TestWritesContinueWithoutFullHost leaves the master space for log entries, but not for rows. The
// other host has ample space, so it must take over. The trash is too small to help, so it must remain.
func TestWritesContinueWithoutFullHost(t *testing.T) {
	cl := newCluster(t, rig.Options{Disks: true, DiskMB: 512, Memory: true})
	cl.write(rig.A)
	b := cl.bulk("b")
	b.add(rig.A)
	for _, mistake := range []string{"DELETE FROM b.t", "ALTER DATABASE b KEEP 7", "DROP TABLE b.t"} {
		cl.query(cl.both(), mistake)
	}
	full, other := cl.roles()
	cl.must(cl.FillDisk(full, 96<<20)) // includes 36 MiB that the file system reserves
	cl.await("the alarm explains that the host has withdrawn", func() bool {
		return strings.Contains(cl.rawResponse(other, "SHOW ALARMS"), "vgroups continue without this host")
	})
	cl.await("the other host serves alone", func() bool { return cl.all(cl.clientFor(other), "SHOW d.VGROUPS", "mode", "async") })
	cl.awaitAcceptsRows(full)
	time.Sleep(6 * time.Second) // the other host considers a purge after five seconds
	cl.must(cl.UnfillDisk(full))
	cl.checkIntact()
	cl.await("the disk alarm clears", func() bool { return !strings.Contains(cl.rawResponse(other, "SHOW ALARMS"), "DISK_") })
	for _, undo := range []string{"UNDROP TABLE b.t", "ALTER DATABASE b KEEP 3650", "UNDELETE FROM b.t"} {
		cl.query(cl.clientFor(other), undo)
	}
	b.checkCount(other, rig.BulkRows)
}

// TestFullOfRowsAlone checks that the WAL retained for an offline host is deleted before rows are
// refused. Otherwise the rows would be on disk twice and get less than half of the free space. The
// returning host has no space for the snapshot that it then needs, which must not prevent space
// from being freed.
func TestFullOfRowsAlone(t *testing.T) {
	options := smallDisks
	options.Config = []string{"dropGrace 1s"} // the master has space again by the time KEEP is shortened
	cl := newCluster(t, options)
	cl.write(rig.A)
	b := cl.bulk("b")
	cl.awaitHealthy()
	master, other := cl.roles()
	cl.kill(other)
	b.fill(master)
	if used := cl.used(master); int64(b.bytes()) < used*2/3 {
		t.Errorf("rows are refused while they are %d of the %d MiB in use, want two thirds", b.bytes()>>20, used>>20)
	}
	cl.awaitDiskFull(master, "dnode")
	cl.kill(master)
	cl.start(master)
	b.checkCount(master, b.count)
	cl.checkFreesSpace(fmt.Sprintf("DELETE FROM b.t WHERE ts < %d", b.first+int64(b.count/3)), b.bytes()/3, master)

	cl.must(cl.FillDisk(other, 100<<20))
	cl.start(other)
	cl.await("an alarm explains why the host stays behind", func() bool { return strings.Contains(cl.rawResponse(master, "SHOW ALARMS"), "no space for a snapshot") })
	cl.checkFreesSpace("ALTER DATABASE b KEEP 7", b.bytes()*2/3, master)
	cl.checkIntact()
}

// TestWithdrawnHostFreesSpace deletes rows after a full host has withdrawn. The deletion follows more
// rows in the log than that host has space for, and must free its disk nevertheless.
func TestWithdrawnHostFreesSpace(t *testing.T) {
	for _, statement := range []string{"ALTER DATABASE b KEEP 7", "DROP TABLE b.t"} {
		t.Run(strings.Fields(statement)[0], func(t *testing.T) {
			cl := newCluster(t, rig.Options{Disks: true, DiskMB: 512, Memory: true})
			cl.write(rig.A)
			b := cl.bulk("b")
			master, full := cl.roles()
			addUpTo := func(bytes int) {
				cl.await("rows are added", func() bool { return b.add(master) && b.bytes() >= bytes })
			}
			addUpTo(48 << 20)
			cl.await("the host has withdrawn", func() bool {
				alarms := cl.rawResponse(master, "SHOW ALARMS")
				if !strings.Contains(alarms, "DISK_FULL") { // truncating the WAL frees some space
					cl.must(cl.UnfillDisk(full), cl.FillDisk(full, 96<<20))
					holdFault()
				}
				return strings.Contains(alarms, "vgroups continue without this host")
			})
			addUpTo(72 << 20)
			cl.query(cl.clientFor(master), "CREATE DATABASE e REPLICA 2 VGROUPS 1")
			cl.query(cl.clientFor(master), statement)
			cl.await("the host has space", func() bool { return !strings.Contains(cl.rawResponse(master, "SHOW ALARMS"), "DISK_FULL") })
			// A snapshot that precedes the master's compaction contains the deleted rows, and may not fit.
			// The master replaces it after a minute without progress.
			cl.awaitWithin(3*time.Minute, "the host catches up", func() bool { return cl.all(cl.both(), "SHOW VGROUPS", "mode", "sync") })
			cl.checkIntact()
		})
	}
}
