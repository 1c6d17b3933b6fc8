package powercut

import (
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// This file serves one regular file with FUSE, as far as a loop device needs it. The messages are
// described in fuse(4), and defined in linux/fuse.h.

const (
	fuseDevice = "/dev/fuse"

	// The operations.
	opForget      = 2
	opGetattr     = 3
	opOpen        = 14
	opRead        = 15
	opWrite       = 16
	opFsync       = 20
	opInit        = 26
	opInterrupt   = 36
	opBatchForget = 42

	requestHeaderBytes = 40 // fuse_in_header
	replyHeaderBytes   = 16 // fuse_out_header
	writeHeaderBytes   = 40 // fuse_write_in, which precedes the data
	maxWriteBytes      = 128 << 10
)

// native is the byte order of the messages.
var native = binary.NativeEndian

// A servedFile is the content of the file. One goroutine calls its methods.
type servedFile interface {
	size() int64
	readAt(content []byte, offset int64) error
	writeAt(content []byte, offset int64) error
	flush()
}

// mountFile mounts FUSE on a regular file, and returns the descriptor for serveFile.
func mountFile(path string) (connection int, err error) {
	connection, err = unix.Open(fuseDevice, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, fmt.Errorf("open %s: %w", fuseDevice, err)
	}
	options := fmt.Sprintf("fd=%d,rootmode=%o,user_id=0,group_id=0,allow_other", connection, unix.S_IFREG)
	if err := unix.Mount("disk", path, "fuse", 0, options); err != nil {
		return 0, errors.Join(fmt.Errorf("mount FUSE on %s: %w", path, err), unix.Close(connection))
	}
	return connection, nil
}

// serveFile answers requests until the connection is aborted, and then closes it.
func serveFile(connection int, f servedFile) (err error) {
	defer func() { err = errors.Join(err, unix.Close(connection)) }()
	request := make([]byte, requestHeaderBytes+writeHeaderBytes+maxWriteBytes)
	for {
		n, err := unix.Read(connection, request)
		switch {
		case errors.Is(err, unix.ENODEV), errors.Is(err, unix.ECONNABORTED):
			return nil
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil:
			return fmt.Errorf("read a request: %w", err)
		}

		operation, requestID := native.Uint32(request[4:]), native.Uint64(request[8:])
		if operation == opForget || operation == opBatchForget || operation == opInterrupt {
			continue // these have no reply
		}
		body, err := execute(f, operation, request[requestHeaderBytes:n])
		errno, isErrno := err.(unix.Errno) //nolint:errorlint // a wrapped one is a failure of the image file
		if err != nil && !isErrno {
			return err
		}

		header := native.AppendUint32(nil, uint32(replyHeaderBytes+len(body)))
		header = native.AppendUint32(header, -uint32(errno))
		header = native.AppendUint64(header, requestID)
		_, err = unix.Writev(connection, [][]byte{header, body})
		if err != nil && !errors.Is(err, unix.ENOENT) { // ENOENT means that the request was aborted
			return fmt.Errorf("reply to operation %d: %w", operation, err)
		}
	}
}

// execute returns the body of the reply to one request. An error of type unix.Errno is meant for the kernel.
func execute(f servedFile, operation uint32, arguments []byte) ([]byte, error) {
	switch operation {
	case opInit:
		const bigWrites = 1 << 5
		return binary.Append(nil, native, struct {
			Major, Minor, MaxReadahead, Flags, _, MaxWrite uint32
		}{Major: 7, Minor: 22, Flags: bigWrites, MaxWrite: maxWriteBytes})

	case opGetattr:
		return binary.Append(nil, native, struct {
			_           [16]byte // how long the attributes are valid
			Inode, Size uint64
			_           [44]byte // the number of blocks, and the times
			Mode, Links uint32
			_           [20]byte
		}{Inode: 1, Size: uint64(f.size()), Mode: unix.S_IFREG | 0o600, Links: 1})

	case opOpen:
		const directIO = 1 // a page cache below the loop device would hide reads and delay writes
		return binary.Append(nil, native, struct {
			Handle   uint64
			Flags, _ uint32
		}{Flags: directIO})

	case opRead:
		offset, length := int64(native.Uint64(arguments[8:])), int64(native.Uint32(arguments[16:]))
		content := make([]byte, max(0, min(length, f.size()-offset)))
		if err := f.readAt(content, offset); err != nil {
			return nil, err
		}
		return content, nil

	case opWrite:
		offset, content := int64(native.Uint64(arguments[8:])), arguments[writeHeaderBytes:]
		if err := f.writeAt(content, offset); err != nil {
			return nil, err
		}
		return binary.Append(nil, native, struct{ Written, _ uint32 }{Written: uint32(len(content))})

	case opFsync:
		f.flush()
		return nil, nil
	}
	return nil, unix.ENOSYS
}
