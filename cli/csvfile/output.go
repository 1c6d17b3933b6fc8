package csvfile

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// This file writes an output file that can be resumed. Rows are appended to OUTPUT.partial, which is
// synced before OUTPUT.checkpoint is replaced. At the end the output is renamed, and the checkpoint removed.

const (
	partialSuffix    = ".partial"
	checkpointSuffix = ".checkpoint"
	progressInterval = 2 * time.Second
)

var checkpointMagic = checkfile.Magic([]byte("TCSVCP01"))

// identity holds everything that must be unchanged for a run to resume.
type identity struct{ Arguments, Table, Input string }

// checkpoint is the progress of an import or export.
type checkpoint struct {
	identity
	OutputBytes int64
	OutputCRC   uint32
	Rows        int64 // imported or exported
	Done        bool  // the output is complete, and may already have its final name

	Offset, Lines, Rejected int64  // import: the bytes and lines consumed, and the records rejected
	LastTable, LastTime     string // export: the last row written

	Guarded       int64     `json:",omitzero"` // export: the texts that got an apostrophe
	Began         time.Time `json:",omitzero"` // the cluster's time before the first query or write
	CompleteUntil time.Time `json:",omitzero"` // export: zero unless a host without a master has sent a part

	Changed int64 `json:",omitzero"` // import: the stored values that were replaced
}

// noteResult accounts for a part of an export that is complete until the given time, or current if that is zero.
// Earlier parts are not read again, so the file as a whole is never complete beyond Began.
func (c *checkpoint) noteResult(completeUntil time.Time) {
	if !completeUntil.IsZero() {
		c.CompleteUntil = slices.MinFunc([]time.Time{completeUntil, cmp.Or(c.CompleteUntil, c.Began)}, time.Time.Compare)
	}
}

func decodeCheckpoint(b []byte) (c checkpoint, err error) {
	err = json.Unmarshal(b, &c)
	return c, err
}

// output is a file that has partialSuffix in its name until it is complete. The caller appends to
// pending, updates the checkpoint to match, and calls commit.
//
// Invariant: the bytes that the checkpoint on disk counts are durable.
type output struct {
	checkpoint
	pending []byte

	job      *Job
	path     string   // the final name
	file     *os.File // locked against other processes
	reported time.Time
}

// openOutput creates the output for path, or resumes it. The caller must close it.
func (j *Job) openOutput(path string, id identity) (_ *output, err error) {
	o := &output{checkpoint: checkpoint{identity: id}, job: j, path: path, reported: time.Now()}
	if o.file, err = os.OpenFile(path+partialSuffix, os.O_RDWR|os.O_CREATE|os.O_APPEND|syscall.O_NOFOLLOW, 0o666); err != nil {
		return nil, err
	}
	// Any other error means that the file system has no locks.
	if errors.Is(syscall.Flock(int(o.file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK) {
		o.file.Close()
		return nil, fmt.Errorf("another tnode is writing %s: wait for it to finish", o.file.Name())
	}
	if err := o.load(); err != nil {
		o.close()
		return nil, err
	}
	return o, nil
}

// load restores the checkpoint or saves the first one, and discards the output beyond it.
func (o *output) load() error {
	if !o.job.Restart {
		if err := o.resume(); err != nil {
			return fmt.Errorf("cannot resume: %w; use --restart to start from the beginning", err)
		}
	}
	if o.renamed() {
		return nil
	}
	if err := o.checkFinalName(); err != nil {
		return err
	}
	if err := o.commit(); err != nil {
		return err
	}
	return o.file.Truncate(o.OutputBytes)
}

// resume reads the checkpoint, if there is one, and verifies that it belongs to this job and output.
func (o *output) resume() error {
	b, err := checkfile.Read(o.path+checkpointSuffix, checkpointMagic)
	if errors.Is(err, fs.ErrNotExist) && o.isEmpty() {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%s has no valid checkpoint: %w", o.file.Name(), err)
	}
	saved, err := decodeCheckpoint(b)
	switch {
	case err != nil || saved.Rows+saved.OutputBytes == 0: // there is no progress to keep
		return err
	case saved.Arguments != o.Arguments:
		return fmt.Errorf("the interrupted run had other arguments (%s)", saved.Arguments)
	case saved.Input != o.Input:
		return errors.New("the file has changed")
	case saved.Table != o.Table:
		return errors.New("the table was altered or created again, or is in another cluster")
	}
	o.checkpoint = saved
	name := o.currentName()
	if sum, err := checksum(name, o.OutputBytes); err != nil || sum != o.OutputCRC {
		return cmp.Or(err, fmt.Errorf("%s has changed", name))
	}
	fmt.Fprintf(o.job.Log, "Resuming after %s.\n", screen.Count(o.Rows, "row"))
	return nil
}

// checksum returns the CRC-32 of at most n bytes at the start of a file.
func checksum(path string, n int64) (uint32, error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	sum := crc32.NewIEEE()
	_, err = io.Copy(sum, io.LimitReader(f, n))
	return sum.Sum32(), err
}

func (o *output) isEmpty() bool {
	info, err := o.file.Stat()
	return err == nil && info.Size() == 0
}

// renamed reports whether an earlier run was interrupted after it gave the output its final name.
func (o *output) renamed() bool { return o.Done && o.OutputBytes > 0 && o.isEmpty() }

// currentName returns the name of the file that holds the committed bytes.
func (o *output) currentName() string {
	if o.renamed() {
		return o.path
	}
	return o.file.Name()
}

// checkFinalName returns an error if o.path exists and must not be replaced.
func (o *output) checkFinalName() error {
	switch info, err := os.Lstat(o.path); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s is not a regular file", o.path)
	case !o.job.Overwrite:
		return fmt.Errorf("%s exists: use --overwrite to replace it", o.path)
	}
	return nil
}

// commit makes the pending bytes durable, and then the checkpoint. After an error, o must be closed.
func (o *output) commit() error {
	if _, err := o.file.Write(o.pending); err != nil {
		return err
	}
	if err := o.file.Sync(); err != nil {
		return err
	}
	o.OutputBytes += int64(len(o.pending))
	o.OutputCRC = crc32.Update(o.OutputCRC, crc32.IEEETable, o.pending)
	o.pending = o.pending[:0]
	b, err := json.Marshal(o.checkpoint)
	if err != nil {
		return err
	}
	return checkfile.Write(o.path+checkpointSuffix, checkpointMagic, b)
}

// progress prints a line, at most once in progressInterval.
func (o *output) progress(format string, args ...any) {
	if time.Since(o.reported) >= progressInterval {
		o.reported = time.Now()
		fmt.Fprintf(o.job.Log, format+"\n", args...)
	}
}

// finish gives the output its final name and removes the checkpoint. An empty output leaves no file.
func (o *output) finish() error {
	o.Done = true
	err := o.commit()
	if err == nil && !o.renamed() {
		err = o.publish()
	}
	if err != nil {
		return err
	}
	return os.Remove(o.path + checkpointSuffix)
}

func (o *output) publish() error {
	if err := o.checkFinalName(); err != nil {
		return err
	}
	if o.OutputBytes > 0 {
		return checkfile.Rename(o.file.Name(), o.path)
	}
	if err := os.Remove(o.path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// close releases the lock, and removes the partial file if it is empty.
func (o *output) close() {
	if o.isEmpty() {
		os.Remove(o.file.Name())
	}
	o.file.Close()
}
