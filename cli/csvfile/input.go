package csvfile

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/ianaindex"
	"golang.org/x/text/encoding/unicode"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/textfile"
)

// Stdin is the path that stands for standard input.
const Stdin = "-"

// These bytes begin files that are not text.
const (
	gzipMagic = "\x1f\x8b"
	zipMagic  = "PK\x03\x04" // also of workbooks
	xlsMagic  = "\xd0\xcf\x11\xe0"
)

// maxFiles limits the files of one import, including those in archives and the sheets of workbooks.
const maxFiles = 10_000

// input is the files of an import. Each can be read many times, so standard input is first copied to a temporary file.
// An input must be closed.
type input struct {
	name    string // for messages
	files   []*inputFile
	skipped []string // the members of archives that are not read
	opened  []*os.File

	encoding    encoding.Encoding // of a file without a byte order mark; nil for UTF-8
	rejects     string            // see createTemp
	hasWorkbook bool

	// These fields describe the content of all files, one after the other.
	size       int64
	crc        hash.Hash32
	compressed bool // some file is
}

// inputFile is one text of an input.
type inputFile struct {
	scan.File
	raw      func() (io.Reader, error) // from its start
	hasGrown func() bool               // nil unless another program may append to it
	encoding encoding.Encoding
	isGzip   bool

	// These fields describe the content that open returns.
	size        int64
	endsMidLine bool // the final line feed is missing, and no gzip trailer vouches for the end
}

// findEncoding looks up the value of --encoding among the names of browsers and of IANA. It returns nil
// for UTF-8, whose bytes are stored unchanged.
func findEncoding(name string) (encoding.Encoding, error) {
	found, err := htmlindex.Get(cmp.Or(name, "utf-8"))
	if err != nil {
		found, err = ianaindex.IANA.Encoding(name)
	}
	switch {
	case err != nil || found == nil || found == encoding.Replacement:
		return nil, fmt.Errorf("the encoding %q is not supported: %s", name, scan.EncodingAdvice)
	case found == unicode.UTF8:
		return nil, nil
	}
	return found, nil
}

// openInput opens the files at o.Paths, and reads each once. A damaged or truncated archive therefore fails before any
// line is stored. format applies to workbooks.
func openInput(ctx context.Context, o Options, format convert.Format) (_ *input, err error) {
	in := &input{rejects: o.Rejects, crc: crc32.NewIEEE()}
	defer func() {
		if err != nil {
			in.close()
		}
	}()
	if in.encoding, err = findEncoding(o.Encoding); err != nil {
		return nil, err
	}
	for _, path := range o.Paths {
		if err := in.addPath(ctx, path, sheetOptions{o.Sheets, format}); err != nil {
			return nil, err
		}
	}
	if len(o.Sheets) > 0 && !in.hasWorkbook {
		return nil, errors.New("--sheet needs a workbook, which is a file such as meters.xlsx")
	}

	in.name = in.files[0].Name
	if len(in.files) > 1 {
		in.name = fmt.Sprintf("the %d files", len(in.files))
	}
	return in, nil
}

func (in *input) close() {
	for _, f := range in.opened {
		f.Close()
	}
}

// addPath adds the text at path, or the texts in it.
func (in *input) addPath(ctx context.Context, path string, sheets sheetOptions) (err error) {
	var f *os.File
	if path == Stdin {
		path = "standard input"
		if f, err = in.spool(cancellable{ctx, stdinReader{}}); err != nil {
			return fmt.Errorf("copy standard input to a temporary file: %w", err)
		}
	} else {
		if f, err = openRegular(path, in.rejects); err != nil {
			return err
		}
		in.opened = append(in.opened, f)
	}

	s, err := newSnapshot(f)
	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	if start, _ := bufio.NewReader(s.open()).Peek(len(zipMagic)); string(start) == zipMagic { // add reports an error
		return in.addArchive(ctx, path, s, sheets)
	}
	return in.add(ctx, &inputFile{Name: path, raw: s.reader, hasGrown: s.hasGrown, encoding: in.encoding})
}

// spool copies r to a temporary file.
func (in *input) spool(r io.Reader) (*os.File, error) {
	f, err := createTemp(in.rejects)
	if err != nil {
		return nil, err
	}
	in.opened = append(in.opened, f)
	_, err = io.Copy(f, r)
	return f, err
}

// add measures f, and appends it to in.files.
func (in *input) add(ctx context.Context, f *inputFile) error {
	if len(in.files) == maxFiles {
		return fmt.Errorf("an import may have %d files: divide them among several commands", maxFiles)
	}
	f.Index, f.Name = len(in.files), screen.Printable(f.Name)
	if err := f.measure(ctx, in.crc); err != nil {
		return fmt.Errorf("read %s: %w", f.Name, err)
	}
	in.files = append(in.files, f)
	in.size += f.size
	in.compressed = in.compressed || f.isGzip
	return nil
}

// line returns the Line that has the given Order.
func (in *input) line(order int64) scan.Line {
	if len(in.files) == 1 {
		return scan.Line{Number: order}
	}
	return scan.Line{Number: order % scan.LinesPerFile, File: &in.files[order/scan.LinesPerFile].File}
}

func openRegular(path, rejects string) (*os.File, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	switch other, _ := os.Stat(rejects); { // openOutput reports an error
	case info.IsDir():
		return nil, fmt.Errorf("%s is a directory: name its files, as in %s", path, filepath.Join(path, "*.csv"))
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s is not a regular file: to read standard input, name the file -", path)
	case strings.HasSuffix(path, partialSuffix):
		return nil, fmt.Errorf("%s is an incomplete export: run tnode export again to finish it", path)
	case os.SameFile(info, other):
		return nil, errors.New("--rejects names the file to import")
	}
	return os.Open(path)
}

// createTemp returns a file without a name, in the directory of rejects. The system's directory for
// temporary files is often in memory.
func createTemp(rejects string) (*os.File, error) {
	f, err := os.CreateTemp(filepath.Dir(rejects), ".tnode-import-")
	if err != nil {
		return nil, fmt.Errorf("create a temporary file: %w; use --rejects to select another directory", err)
	}
	if err := os.Remove(f.Name()); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// stdinReader reads standard input. It returns no bytes if none arrive soon, because a signal does
// not interrupt a blocked read.
type stdinReader struct{}

func (stdinReader) Read(b []byte) (int, error) {
	const timeoutMillis = 200
	ready, err := unix.Poll([]unix.PollFd{{Fd: int32(unix.Stdin), Events: unix.POLLIN}}, timeoutMillis)
	switch {
	case errors.Is(err, unix.EINTR):
		return 0, nil
	case err != nil || ready == 0:
		return 0, err
	}
	return os.Stdin.Read(b)
}

// cancellable is a reader that fails once ctx is done.
type cancellable struct {
	ctx context.Context
	io.Reader
}

func (c cancellable) Read(b []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.Reader.Read(b)
}

// measure sets the fields that describe the content of the file, and writes the content to sum.
func (f *inputFile) measure(ctx context.Context, sum io.Writer) error {
	raw, err := f.raw()
	if err != nil {
		return err
	}
	start, _ := bufio.NewReader(raw).Peek(len(zipMagic)) // the next read reports an error
	switch string(start) {
	case xlsMagic:
		return errors.New("the file is an old workbook, or has a password: save it as .xlsx without a password, or as CSV UTF-8")
	case zipMagic:
		return errors.New("an archive must not contain another: unpack it first")
	}

	f.isGzip = strings.HasPrefix(string(start), gzipMagic)
	last := lastByte('\n')
	content, err := f.open(ctx)
	if err == nil {
		f.size, err = io.Copy(io.MultiWriter(sum, &last), content)
	}
	f.endsMidLine = !f.isGzip && last != '\n' && last != '\r'
	if err != nil && f.isGzip && ctx.Err() == nil {
		return fmt.Errorf("the gzip data is truncated or damaged (%w): copy the file again", err)
	}
	return err
}

// open returns the decompressed content in UTF-8, from its start.
func (f *inputFile) open(ctx context.Context) (io.Reader, error) {
	content, err := f.raw()
	if err != nil {
		return nil, err
	}
	if f.isGzip {
		if content, err = gzip.NewReader(bufio.NewReaderSize(content, 64<<10)); err != nil {
			return nil, err
		}
	}
	buffered := bufio.NewReaderSize(cancellable{ctx, content}, 64<<10)
	// A checkpoint counts the byte order mark of UTF-8, which the reader skips.
	if start, err := buffered.Peek(len(scan.ByteOrderMark)); err != nil && !errors.Is(err, io.EOF) || string(start) == scan.ByteOrderMark {
		return buffered, err
	}
	return textfile.NewReader(buffered, f.encoding), nil
}

// lastByte is a writer that keeps only the last byte.
type lastByte byte

func (l *lastByte) Write(b []byte) (int, error) {
	if len(b) > 0 {
		*l = lastByte(b[len(b)-1])
	}
	return len(b), nil
}
