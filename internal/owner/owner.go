// Package owner lets a process that root has started go on as the owner of a data
// directory: what it writes there can be used by the service, which runs as that
// user.
//
// It changes no file, and nothing for a process that is not root's.
package owner

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"strconv"
	"syscall"
)

// Become makes root's process one of dir's owner, with that user's groups, for good, and
// returns the user's name. It returns no name if there is nothing to do: another user
// runs this, dir is root's, or there is none yet. It must come before anything in
// dir is opened.
func Become(dir string) (name string, err error) {
	if os.Geteuid() != 0 {
		return "", nil
	}
	info, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("look whose data directory it is: %w", err)
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok || stat.Uid == 0 {
		return "", nil
	}
	name, group, groups := known(stat)
	err = syscall.Setgroups(groups)
	if err == nil {
		err = syscall.Setgid(group)
	}
	if err == nil {
		err = syscall.Setuid(int(stat.Uid))
	}
	if err != nil {
		return "", fmt.Errorf("data directory %s belongs to %s, and root can't become that user here (%w): run this as %s", dir, name, err, name)
	}
	return name, nil
}

// known returns what the system knows of the owner. One without an account has
// the group of the directory.
func known(stat *syscall.Stat_t) (name string, group int, groups []int) {
	name, group = strconv.Itoa(int(stat.Uid)), int(stat.Gid)
	u, err := user.LookupId(name)
	if err != nil {
		return "user " + name, group, []int{group}
	}
	if n, err := strconv.Atoi(u.Gid); err == nil {
		group = n
	}
	ids, _ := u.GroupIds() // without them the primary group remains
	for _, id := range ids {
		if n, err := strconv.Atoi(id); err == nil {
			groups = append(groups, n)
		}
	}
	return "user " + u.Username, group, groups
}
