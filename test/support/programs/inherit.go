package programs

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// A child process holds a copy of each descriptor of the test process from fork until exec, which takes long on
// a busy machine. Parallel tests start processes at any time. A port or a file lock can therefore stay in use
// after the test process has closed it, and a program that it has written can fail to start with ETXTBSY.
//
// The functions in this file open short-lived descriptors under syscall.ForkLock, so that no child inherits them.

// lockFiles are the files that a data host or an arbitrator locks, relative to its data directory.
var lockFiles = []string{"lock", "wal/LOCK", "LOCK"}

// AwaitReleased waits until no process holds a lock in dataDir or listens at one of addresses. Call it after
// code in the test process has closed them. It returns an error after wait.Limit.
func AwaitReleased(dataDir string, addresses ...string) error {
	var locks []string
	for _, name := range lockFiles {
		locks = append(locks, filepath.Join(dataDir, name))
	}
	for end := time.Now().Add(wait.Limit); ; time.Sleep(5 * time.Millisecond) {
		locks = slices.DeleteFunc(locks, isUnlocked)
		addresses = slices.DeleteFunc(slices.Clone(addresses), isFree)
		if len(locks) == 0 && len(addresses) == 0 {
			return nil
		}
		if time.Now().After(end) {
			return fmt.Errorf("still in use %v after the stop: %v", wait.Limit, slices.Concat(locks, addresses))
		}
	}
}

// isUnlocked reports whether no process holds a lock on the file at path, which need not exist.
func isUnlocked(path string) bool {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	f, err := os.Open(path)
	if err != nil {
		return true // each program creates only some of lockFiles
	}
	defer f.Close()
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil
}

// isFree reports whether a program could listen at address, with both TCP and UDP.
func isFree(address string) bool {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	opened := func(c io.Closer, err error) bool { return err == nil && c.Close() == nil }
	return opened(net.Listen("tcp", address)) && opened(net.ListenPacket("udp", address))
}

// WriteExecutable writes a file that its owner can run immediately.
func WriteExecutable(path string, content []byte) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return os.WriteFile(path, content, 0o700)
}
