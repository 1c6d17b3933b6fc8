package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// This file writes the diagnostic log of tnode to logDir, and limits its size. It is unrelated to
// the WAL and the Raft logs.

// maxLogBytes is the size at which the log file is rotated. One previous file is kept.
const maxLogBytes = 64 << 20

// logName is the name of the log file in logDir.
const logName = "tnode.log"

// logOpenTimeout is how long startup waits for the log file to open.
const logOpenTimeout = 2 * time.Second

// A LogFile is a message log with size-based rotation. Writes block on the disk, and it is not
// safe for concurrent use; the goroutine of a logqueue.Writer owns it.
type LogFile struct {
	path  string
	ready func() error // blocks until the file is open or opening has failed
	file  *os.File
	size  int64
}

// OpenLog opens the log file in dir, creating dir if necessary. It waits at most logOpenTimeout, so
// that a host can start even if that disk hangs. In that case late is true, and the first Write
// blocks until the file is open.
func OpenLog(dir string) (l *LogFile, late bool, err error) {
	l = &LogFile{path: filepath.Join(dir, logName)}
	l.ready = sync.OnceValue(func() error {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("create logDir: %w", err)
		}
		return l.open()
	})
	if !runWithTimeout(logOpenTimeout, func() { _ = l.ready() }) { // later calls return the error
		return l, true, nil
	}
	return l, false, l.ready()
}

// open opens or creates the file at l.path for appending. On error, l is unchanged.
func (l *LogFile) open() error {
	f, err := os.OpenFile(l.path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("open log file: %w", err)
	}
	info, err := f.Stat()
	if err != nil {
		f.Close()
		return fmt.Errorf("open log file: %w", err)
	}
	l.file, l.size = f, info.Size()
	return nil
}

// Write appends b to the log. It rotates the file first if b would make it exceed maxLogBytes.
func (l *LogFile) Write(b []byte) (int, error) {
	if err := l.ready(); err != nil {
		return 0, err
	}
	if l.size+int64(len(b)) > maxLogBytes && l.size > 0 {
		l.rotate()
	}
	n, err := l.file.Write(b)
	l.size += int64(n)
	return n, err
}

// rotate starts a new file. If that fails, writes continue to the current file. The error is
// dropped, because there is no other place to report it.
func (l *LogFile) rotate() {
	err := os.Rename(l.path, l.path+".old")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return
	}
	old := l.file
	if l.open() == nil {
		old.Close()
	}
}
