// Package mounts knows which disk is missing where a directory is empty.
//
// It mounts nothing, and decides nothing: whoever asks has found a directory empty.
package mounts

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// Check refuses to begin in an empty directory whose disk is not mounted.
func Check(dir string) error {
	if at := Missing(dir); at != "" {
		return fmt.Errorf("data directory %s is empty, and the disk that /etc/fstab has at %s is not mounted: mount it and start this again; if there is no such disk any more, take it out of /etc/fstab", dir, at)
	}
	return nil
}

// Missing returns the mount point, dir or above it, at which the system is to have a
// disk (/etc/fstab) and has none now; empty: there is no such place, or it can't be known.
func Missing(dir string) string {
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		dir = real
	}
	table, err := os.ReadFile("/etc/fstab")
	if err != nil {
		return ""
	}
	now, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return ""
	}
	return missing(dir, string(table), string(now))
}

// missing looks dir up in the texts of fstab(5) and of proc_pid_mountinfo(5).
func missing(dir, table, now string) (at string) {
	mounted := map[string]bool{}
	for line := range strings.Lines(now) {
		if f := strings.Fields(line); len(f) > 4 {
			mounted[unescape(f[4])] = true
		}
	}
	for line := range strings.Lines(table) {
		f := strings.Fields(line)
		if len(f) < 3 || strings.HasPrefix(f[0], "#") {
			continue
		}
		point := filepath.Clean(unescape(f[1]))
		below := dir == point || strings.HasPrefix(dir, point+"/") // never below "/", which is there
		if below && !mounted[point] && len(point) > len(at) {
			at = point
		}
	}
	return at
}

// octalEscape matches one escaped byte in a path, such as \040 for a space.
var octalEscape = regexp.MustCompile(`\\[0-3][0-7][0-7]`)

// unescape decodes the octal escapes in a path.
func unescape(path string) string {
	return octalEscape.ReplaceAllStringFunc(path, func(escape string) string {
		decoded, _ := strconv.Unquote(`"` + escape + `"`) // every match is a valid escape
		return decoded
	})
}
