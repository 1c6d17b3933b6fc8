package shell

import (
	"bufio"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// A new pseudo terminal has no size, like a serial console.
func TestTerminalWithoutSizeGetsNoEscapeCodes(t *testing.T) {
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	defer screen.Close()
	if err := unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	defer terminal.Close()

	s := newFakeShell(t, terminal, map[string]string{"q": `{"column_meta":[["s","NCHAR",9]],"data":[["\u001b[2J!"]]}`})
	s.Format = FormatCSV
	if err := s.Execute(t.Context(), "q"); err != nil {
		t.Fatal(err)
	}
	if shown, err := bufio.NewReader(screen).ReadString('!'); err != nil || !strings.HasSuffix(shown, `\u001b[2J!`) {
		t.Errorf("got %q and %v", shown, err)
	}
}
