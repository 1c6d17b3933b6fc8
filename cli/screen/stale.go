package screen

import (
	"fmt"
	"io"
	"time"
)

// WarnIfStale prints a line if until is not zero, which means that a host without a master has sent the rows.
func WarnIfStale(w io.Writer, until time.Time) {
	if !until.IsZero() {
		fmt.Fprintf(w, "Not live: complete until %s\n", until.Local().Format("2006-01-02 15:04:05 -07:00"))
	}
}
