// go-fuse does not compile for 32-bit ARM, where "make test-release" runs tests that use a Volume.
//go:build !arm

package powercut

import (
	"fmt"
	"io"
	"log"

	"github.com/hanwen/go-fuse/v2/fuse"
)

const fuseDevice = "/dev/fuse"

// A diskFile is a FUSE file system whose root is one regular file, with the content of a Disk.
// It has only the operations that a loop device needs. They run one at a time.
type diskFile struct {
	fuse.RawFileSystem // answers all other operations with ENOSYS
	disk               *Disk
}

// serve mounts the content of d on d.file. The result is closed once the connection is aborted, and no request runs.
func (d *Disk) serve() (stopped <-chan struct{}, _ error) {
	server, err := fuse.NewServer(diskFile{fuse.NewDefaultRawFileSystem(), d}, d.file, &fuse.MountOptions{
		Name:              "disk",
		AllowOther:        true,
		DirectMountStrict: true,
		SingleThreaded:    true,
		Logger:            log.New(io.Discard, "", 0), // each power cut would log the replies that it aborts
	})
	if err != nil {
		return nil, fmt.Errorf("mount FUSE on %s: %w", d.file, err)
	}

	done := make(chan struct{})
	go func() {
		defer close(done)
		server.Serve()
	}()
	return done, nil
}

func (f diskFile) GetAttr(_ <-chan struct{}, _ *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	out.Attr = fuse.Attr{Ino: fuse.FUSE_ROOT_ID, Size: uint64(f.disk.bytes), Mode: fuse.S_IFREG | 0o600, Nlink: 1}
	return fuse.OK
}

func (f diskFile) Open(_ <-chan struct{}, _ *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	out.OpenFlags = fuse.FOPEN_DIRECT_IO // a page cache below the loop device would hide reads and delay writes
	return fuse.OK
}

func (f diskFile) Read(_ <-chan struct{}, in *fuse.ReadIn, content []byte) (fuse.ReadResult, fuse.Status) {
	if f.disk.failsRead() {
		return nil, fuse.EIO
	}
	_, err := f.disk.image.ReadAt(content, int64(in.Offset))
	return fuse.ReadResultData(content), f.status(err)
}

func (f diskFile) Write(_ <-chan struct{}, in *fuse.WriteIn, content []byte) (written uint32, _ fuse.Status) {
	return uint32(len(content)), f.status(f.disk.writeAt(content, int64(in.Offset)))
}

func (f diskFile) Fsync(<-chan struct{}, *fuse.FsyncIn) fuse.Status {
	f.disk.flush()
	return fuse.OK
}

// status fails the test after an error of the image file, which is not one of the planned faults.
func (f diskFile) status(err error) fuse.Status {
	if err != nil {
		f.disk.t.Errorf("serve the disk: %v", err)
		return fuse.EIO
	}
	return fuse.OK
}
