//go:build !arm

package powercut

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// The tests use a range of the device that an empty file system leaves blank.
const (
	testOffset = 12 << 20
	testBlocks = 64
)

// openDevice opens the device of d without a page cache, and returns a buffer that is aligned for it.
func openDevice(t *testing.T, d *Disk) (device *os.File, buffer []byte) {
	t.Helper()
	device, err := os.OpenFile(d.PowerOn(), os.O_RDWR|unix.O_DIRECT, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { device.Close() })

	buffer, err = unix.Mmap(-1, 0, testBlocks*blockBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Munmap(buffer) })
	return device, buffer
}

func TestPowerCutOfDisk(t *testing.T) {
	for _, c := range []struct {
		name             string
		flush            bool
		loss             Loss
		minKept, maxKept int
	}{
		{"honest and flushed", true, Loss{}, testBlocks, testBlocks},
		{"honest and not flushed", false, Loss{}, 1, testBlocks - 1},
		{"forgets", true, Loss{Forget: MaxForget}, 0, 0},
		{"forgets only later writes", true, Loss{Forget: time.Nanosecond}, testBlocks, testBlocks},
		{"scatters", true, Loss{Forget: MaxForget, Scatter: true}, 1, testBlocks - 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := NewDisk(t, 16)
			device, buffer := openDevice(t, d)
			block := bytes.Repeat([]byte{'x'}, blockBytes)
			copy(buffer, bytes.Repeat(block, testBlocks))
			_, err := device.WriteAt(buffer, testOffset)
			if c.flush {
				err = errors.Join(err, device.Sync())
			}
			if err != nil {
				t.Fatal(err)
			}

			d.PowerOff(c.loss, rand.New(rand.NewPCG(seeds.For(t), 0)))
			if _, err := device.WriteAt(buffer, testOffset); err == nil {
				t.Error("a write succeeds without power")
			}

			device, buffer = openDevice(t, d)
			if _, err := device.ReadAt(buffer, testOffset); err != nil {
				t.Fatal(err)
			}
			if kept := bytes.Count(buffer, block); kept < c.minKept || kept > c.maxKept {
				t.Errorf("%d blocks are kept, want %d to %d", kept, c.minKept, c.maxKept)
			}
		})
	}
}

func TestReadsFailAfterPowerCut(t *testing.T) {
	d := NewDisk(t, 16)
	device, buffer := openDevice(t, d)
	read := func() error {
		_, err := device.ReadAt(buffer[:blockBytes], testOffset)
		return err
	}

	d.FailReads(0, time.Hour)
	if err := read(); !errors.Is(err, unix.EIO) {
		t.Errorf("during the outage: got %v, want EIO", err)
	}
	if failed := d.FailReads(1000, time.Hour); failed == 0 {
		t.Error("the failed read is not counted")
	}
	if err := read(); err != nil {
		t.Errorf("before the next outage: %v", err)
	}
}
