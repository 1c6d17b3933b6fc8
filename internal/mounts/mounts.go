// Package mounts detects whether a directory is empty because its disk is not mounted, and
// whether its storage is volatile. It never mounts anything.
package mounts

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// Check returns an error if the disk for the empty directory dir is not mounted.
func Check(dir string) error {
	if at := Missing(dir); at != "" {
		return fmt.Errorf("data directory %s is empty, and the disk that /etc/fstab lists for %s is not mounted: "+
			"mount it and restart; if the disk no longer exists, remove it from /etc/fstab", dir, at)
	}
	return nil
}

// Missing returns the mount point at or above dir that is listed in /etc/fstab but not mounted. It
// returns "" if there is none or the mount tables cannot be read.
func Missing(dir string) string {
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		dir = real
	}
	fstab, err := os.ReadFile("/etc/fstab")
	if err != nil {
		return ""
	}
	mountinfo, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return ""
	}
	return missing(dir, string(fstab), string(mountinfo))
}

// missing implements Missing. fstab has the format of fstab(5), and mountinfo that of
// proc_pid_mountinfo(5).
func missing(dir, fstab, mountinfo string) (at string) {
	mounted := mountPoints(mountinfo)
	for line := range strings.Lines(fstab) {
		f := strings.Fields(line)
		if len(f) < 3 || strings.HasPrefix(f[0], "#") {
			continue
		}
		point := filepath.Clean(unescape(f[1]))
		below := dir == point || strings.HasPrefix(dir, point+"/") // "/" does not match as a parent; it is always mounted
		if below && !mounted[point] && len(point) > len(at) {
			at = point
		}
	}
	return at
}

// mountPoints returns the set of mount points in mountinfo.
func mountPoints(mountinfo string) map[string]bool {
	mounted := map[string]bool{}
	for line := range strings.Lines(mountinfo) {
		if f := strings.Fields(line); len(f) > 4 {
			mounted[unescape(f[4])] = true
		}
	}
	return mounted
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
