package csvfile

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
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

	"github.com/tarbitrator/tarbitrator/internal/textfile"
)

// Stdin is the path that stands for standard input.
const Stdin = "-"

// These bytes begin files that are not text.
const (
	gzipMagic = "\x1f\x8b"
	zipMagic  = "PK\x03\x04" // also of .xlsx and .ods
	xlsMagic  = "\xd0\xcf\x11\xe0"
)

// input is the file of an import. It can be read many times, so standard input is first copied to a
// temporary file.
type input struct {
	name       string // for messages
	file       *os.File
	opened     os.FileInfo // of file, at the start
	compressed bool
	encoding   encoding.Encoding // unless the file has a byte order mark; nil for UTF-8

	// These fields describe the content that open returns.
	size        int64
	crc         uint32
	endsMidLine bool // the final line feed is missing, and no gzip trailer vouches for the end
}

const encodingAdvice = "name the file's encoding, such as --encoding windows-1252, shift_jis or utf-16le"

// findEncoding looks up the value of --encoding among the names of browsers and of IANA. It returns nil
// for UTF-8, whose bytes are stored unchanged.
func findEncoding(name string) (encoding.Encoding, error) {
	found, err := htmlindex.Get(cmp.Or(name, "utf-8"))
	if err != nil {
		found, err = ianaindex.IANA.Encoding(name)
	}
	switch {
	case err != nil || found == nil || found == encoding.Replacement:
		return nil, fmt.Errorf("the encoding %q is not supported: %s", name, encodingAdvice)
	case found == unicode.UTF8:
		return nil, nil
	}
	return found, nil
}

// openInput opens path and reads it once. A damaged or truncated gzip file therefore fails before any
// of its lines is stored. The caller must close the input's file.
func openInput(ctx context.Context, path, rejects, encodingName string) (in *input, err error) {
	in = &input{name: path}
	if in.encoding, err = findEncoding(encodingName); err != nil {
		return nil, err
	}
	if path == Stdin {
		in.name = "standard input"
		in.file, err = copyStdin(ctx, rejects)
	} else {
		in.file, err = openRegular(path, rejects)
	}
	if err != nil {
		return nil, err
	}
	if err := in.measure(ctx); err != nil {
		in.file.Close()
		return nil, fmt.Errorf("read %s: %w", in.name, err)
	}
	return in, nil
}

func openRegular(path, rejects string) (*os.File, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	switch other, _ := os.Stat(rejects); { // openOutput reports an error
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

func copyStdin(ctx context.Context, rejects string) (*os.File, error) {
	f, err := createTemp(rejects)
	if err != nil {
		return nil, err
	}
	if _, err := io.Copy(f, cancellable{ctx, stdinReader{}}); err != nil {
		f.Close()
		return nil, fmt.Errorf("copy standard input to a temporary file: %w", err)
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

// measure sets the fields that describe the content of the file.
func (in *input) measure(ctx context.Context) (err error) {
	if in.opened, err = in.file.Stat(); err != nil {
		return err
	}
	start := make([]byte, len(zipMagic))
	if _, err := in.file.ReadAt(start, 0); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if string(start) == zipMagic || string(start) == xlsMagic {
		return errors.New("the file is a workbook or a ZIP archive: save the sheet as CSV UTF-8, or unpack the archive")
	}
	in.compressed = strings.HasPrefix(string(start), gzipMagic)
	sum := crc32.NewIEEE()
	last := lastByte('\n')
	content, err := in.open(ctx)
	if err == nil {
		in.size, err = io.Copy(io.MultiWriter(sum, &last), content)
	}
	in.crc = sum.Sum32()
	in.endsMidLine = !in.compressed && last != '\n' && last != '\r'
	if err != nil && in.compressed && ctx.Err() == nil {
		return fmt.Errorf("the gzip data is truncated or damaged (%w): copy the file again", err)
	}
	return err
}

// open returns the decompressed content in UTF-8, from its start.
func (in *input) open(ctx context.Context) (io.Reader, error) {
	var content io.Reader = io.NewSectionReader(in.file, 0, in.opened.Size())
	if in.compressed {
		var err error
		if content, err = gzip.NewReader(bufio.NewReaderSize(content, 64<<10)); err != nil {
			return nil, err
		}
	}
	buffered := bufio.NewReaderSize(cancellable{ctx, content}, 64<<10)
	// A checkpoint counts the byte order mark of UTF-8, which the reader skips.
	if start, err := buffered.Peek(len(ByteOrderMark)); err != nil && !errors.Is(err, io.EOF) || string(start) == ByteOrderMark {
		return buffered, err
	}
	return textfile.NewReader(buffered, in.encoding), nil
}

// lastByte is a writer that keeps only the last byte.
type lastByte byte

func (l *lastByte) Write(b []byte) (int, error) {
	if len(b) > 0 {
		*l = lastByte(b[len(b)-1])
	}
	return len(b), nil
}

func (in *input) checkUnchanged() error {
	now, err := in.file.Stat()
	if err != nil {
		return err
	}
	if now.Size() != in.opened.Size() || !now.ModTime().Equal(in.opened.ModTime()) {
		return fmt.Errorf("%s was modified while it was being read", in.name)
	}
	return nil
}
