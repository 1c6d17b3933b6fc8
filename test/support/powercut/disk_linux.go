//go:build !arm

package powercut

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
)

// MaxForget is the longest period whose flushed writes a Disk can lose.
const MaxForget = 30 * time.Second

// blockBytes is the unit that a Disk writes completely or not at all.
const blockBytes = 4096

// A Disk is a block device with ext4 that can break its promises. A Volume loses only what its file
// system has not synced. A Disk also loses flushed writes, as a cheap SSD does, and fails reads.
//
// It is a loop device whose file this process serves with FUSE. Each write goes to an image file at
// once, and to an undo log. Its methods belong to the goroutine of one test, which mounts the device.
type Disk struct {
	t      testing.TB
	image  *os.File
	bytes  int64
	file   string          // the mount point of FUSE
	device string          // the loop device of the last PowerOn, or ""
	served <-chan struct{} // closed when the FUSE server has stopped; nil while the power is off

	// The server owns the undo log while the power is on.
	writes  []write // oldest first
	flushed int     // the number of writes that precede the last flush

	mu          sync.Mutex // guards the fields below
	goodReads   int        // the number of reads that succeed before the outage begins
	outage      time.Duration
	outageEnd   time.Time // zero until the outage begins
	failedReads int
}

// write is one entry of the undo log.
type write struct {
	at            time.Time
	offset        int64
	before, after []byte
}

// A Loss describes how a Disk lies in a power cut. With the zero value it is honest, and loses only
// a random half of the blocks that were not flushed.
type Loss struct {
	Forget  time.Duration // the writes of this last period are lost, flushed or not; at most MaxForget
	Scatter bool          // only a random half of their blocks is lost
}

// NewDisk returns an empty disk whose power is off. It is removed when the test ends. NewDisk skips
// the test if the process is not root, or if there are no loop devices or no FUSE.
func NewDisk(t testing.TB, megabytes int) *Disk {
	t.Helper()
	image := newImage(t, megabytes)
	if _, err := os.Stat(fuseDevice); err != nil {
		prereq.Missing(t, "a disk that forgets needs FUSE:", err)
	}

	d := &Disk{t: t, bytes: int64(megabytes) << 20, file: filepath.Join(filepath.Dir(image), "served")}
	var err error
	d.image, err = os.OpenFile(image, os.O_RDWR, 0)
	if err := errors.Join(err, os.WriteFile(d.file, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		d.disconnect()
		d.detach()
		d.image.Close()
	})
	return d
}

// PowerOn returns the path of the block device. Each call creates another device, because a mount
// namespace of another process may still hold the previous one.
func (d *Disk) PowerOn() (device string) {
	d.t.Helper()
	d.detach()
	served, err := d.serve()
	if err != nil {
		d.t.Fatal(err)
	}
	d.served = served

	out, err := exec.Command("losetup", "--find", "--show", d.file).CombinedOutput()
	if err != nil {
		d.t.Fatalf("losetup: %v\n%s", err, out)
	}
	d.device = strings.TrimSpace(string(out))
	return d.device
}

// PowerOff makes all I/O on the device fail, and then discards writes as loss describes.
func (d *Disk) PowerOff(loss Loss, random *rand.Rand) {
	d.t.Helper()
	since := time.Now().Add(-loss.Forget)
	d.disconnect()

	doubtful := d.writes[min(d.flushed, d.writesBefore(since)):]
	d.writes, d.flushed = nil, 0
	for _, w := range slices.Backward(doubtful) {
		d.restore(w.before, w.offset)
	}
	if loss.Forget > 0 && !loss.Scatter {
		return
	}

	for _, w := range doubtful {
		offset := w.offset
		for block := range slices.Chunk(w.after, blockBytes) {
			if random.IntN(2) == 0 {
				d.restore(block, offset)
			}
			offset += blockBytes
		}
	}
}

// Replace cuts the power, and exchanges the disk for an empty one.
func (d *Disk) Replace() {
	d.t.Helper()
	d.disconnect()
	d.writes, d.flushed = nil, 0
	run(d.t, "mkfs.ext4", "-q", "-F", d.image.Name())
}

// FailReads lets goodReads further reads succeed, and then fails all reads with EIO for the duration
// of outage. It replaces the previous call, and returns how many reads have failed since then.
func (d *Disk) FailReads(goodReads int, outage time.Duration) (failed int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	failed = d.failedReads
	d.goodReads, d.outage, d.outageEnd, d.failedReads = goodReads, outage, time.Time{}, 0
	return failed
}

// disconnect ends the FUSE server, if it runs. MNT_FORCE aborts the connection although the loop device uses it.
func (d *Disk) disconnect() {
	if d.served == nil {
		return
	}
	if err := unix.Unmount(d.file, unix.MNT_FORCE|unix.MNT_DETACH); err != nil {
		d.t.Fatalf("disconnect the disk: %v", err)
	}
	<-d.served
	d.served = nil
}

// detach releases the loop device. The kernel frees it once its file system is unmounted.
func (d *Disk) detach() {
	if d.device != "" {
		run(d.t, "losetup", "--detach", d.device)
		d.device = ""
	}
}

func (d *Disk) restore(content []byte, offset int64) {
	if _, err := d.image.WriteAt(content, offset); err != nil {
		d.t.Fatal(err)
	}
}

// writesBefore returns the number of entries in the undo log that are older than t.
func (d *Disk) writesBefore(t time.Time) int {
	n, _ := slices.BinarySearchFunc(d.writes, t, func(w write, t time.Time) int { return w.at.Compare(t) })
	return n
}

// The FUSE server calls the methods below.

// failsRead counts a read, and reports whether it falls into the outage of FailReads.
func (d *Disk) failsRead() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.goodReads > 0 {
		d.goodReads--
		return false
	}

	if d.outageEnd.IsZero() {
		d.outageEnd = time.Now().Add(d.outage)
	}
	fails := time.Now().Before(d.outageEnd)
	if fails {
		d.failedReads++
	}
	return fails
}

func (d *Disk) writeAt(content []byte, offset int64) error {
	w := write{at: time.Now(), offset: offset, before: make([]byte, len(content)), after: slices.Clone(content)}
	if _, err := d.image.ReadAt(w.before, offset); err != nil {
		return fmt.Errorf("read the content that a write replaces: %w", err)
	}
	d.writes = append(d.writes, w)
	_, err := d.image.WriteAt(content, offset)
	return err
}

func (d *Disk) flush() {
	d.writes = slices.Delete(d.writes, 0, d.writesBefore(time.Now().Add(-MaxForget)))
	d.flushed = len(d.writes)
}
